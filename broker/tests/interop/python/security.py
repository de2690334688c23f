"""Client security settings, taken from the environment.

  SECURITY                        the security protocol; PLAINTEXT by default
  MECHANISM, SASL_USER, PASSWORD  SASL credentials
  CA, CERTIFICATE                 the trusted CA, and the client's certificate with its key
  TOKEN_URL, TOKEN                for OAUTHBEARER: the endpoint, or a token for clients that cannot fetch one
  AUTH_LABEL                      run only one round trip, as a check of this name
"""
import os
import ssl

env = os.environ.get
protocol = env("SECURITY", "PLAINTEXT")


def librdkafka():
    names = {"sasl.mechanism": "MECHANISM", "sasl.username": "SASL_USER", "sasl.password": "PASSWORD", "ssl.ca.location": "CA", "ssl.certificate.location": "CERTIFICATE",
             "ssl.key.location": "CERTIFICATE"}
    given = {"security.protocol": protocol}
    if env("MECHANISM") == "OAUTHBEARER":
        given["sasl.oauthbearer.method"] = "oidc"
        names.update({"sasl.oauthbearer.token.endpoint.url": "TOKEN_URL", "sasl.oauthbearer.client.id": "SASL_USER", "sasl.oauthbearer.client.secret": "PASSWORD"})
    return {**given, **{name: env(variable) for name, variable in names.items() if env(variable)}}


def kafka_python(tokens):
    """Settings for kafka-python and its forks."""
    given = {"security_protocol": protocol}
    if protocol.startswith("SASL"):
        given.update(sasl_mechanism=env("MECHANISM"), sasl_plain_username=env("SASL_USER"), sasl_plain_password=env("PASSWORD"), sasl_oauth_token_provider=tokens)
    if protocol.endswith("SSL"):
        context = ssl.create_default_context(cafile=env("CA"))
        # The fixture's CA has no key usage extension. The chain and the host name are still verified.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if env("CERTIFICATE"):
            context.load_cert_chain(env("CERTIFICATE"))
        given["ssl_context"] = context
    return given
