"""How clients show who they are. The environment says it: SECURITY is the protocol, MECHANISM, SASL_USER and PASSWORD a login by SASL, CA whom to trust,
CERTIFICATE one's own, with its key. Without SECURITY there is nothing to show. For OAUTHBEARER a client asks TOKEN_URL, or shows TOKEN if it cannot ask.
With AUTH_LABEL it makes one round trip of that name, and no more."""
import os
import ssl

said = os.environ.get
protocol = said("SECURITY", "PLAINTEXT")


def librdkafka():
    names = {"sasl.mechanism": "MECHANISM", "sasl.username": "SASL_USER", "sasl.password": "PASSWORD", "ssl.ca.location": "CA", "ssl.certificate.location": "CERTIFICATE",
             "ssl.key.location": "CERTIFICATE"}
    given = {"security.protocol": protocol}
    if said("MECHANISM") == "OAUTHBEARER":
        given["sasl.oauthbearer.method"] = "oidc"
        names.update({"sasl.oauthbearer.token.endpoint.url": "TOKEN_URL", "sasl.oauthbearer.client.id": "SASL_USER", "sasl.oauthbearer.client.secret": "PASSWORD"})
    return {**given, **{name: said(variable) for name, variable in names.items() if said(variable)}}


def kafka_python(tokens):
    """Its forks have the same names for most."""
    given = {"security_protocol": protocol}
    if protocol.startswith("SASL"):
        given.update(sasl_mechanism=said("MECHANISM"), sasl_plain_username=said("SASL_USER"), sasl_plain_password=said("PASSWORD"), sasl_oauth_token_provider=tokens)
    if protocol.endswith("SSL"):
        context = ssl.create_default_context(cafile=said("CA"))
        if said("CERTIFICATE"):
            context.load_cert_chain(said("CERTIFICATE"))
        given["ssl_context"] = context
    return given
