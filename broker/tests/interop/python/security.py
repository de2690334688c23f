"""How clients show who they are. The environment says it: SECURITY is the protocol, MECHANISM, LOGIN_NAME and PASSWORD a login by SASL, CA whom to trust,
CERTIFICATE one's own, with its key. Without SECURITY there is nothing to show."""
import os
import ssl

said = os.environ.get
protocol = said("SECURITY", "PLAINTEXT")


def librdkafka():
    names = {"sasl.mechanism": "MECHANISM", "sasl.username": "LOGIN_NAME", "sasl.password": "PASSWORD", "ssl.ca.location": "CA", "ssl.certificate.location": "CERTIFICATE",
             "ssl.key.location": "CERTIFICATE"}
    return {"security.protocol": protocol, **{name: said(variable) for name, variable in names.items() if said(variable)}}


def kafka_python():
    """Its forks have the same names for most."""
    given = {"security_protocol": protocol}
    if protocol.startswith("SASL"):
        given.update(sasl_mechanism=said("MECHANISM"), sasl_plain_username=said("LOGIN_NAME"), sasl_plain_password=said("PASSWORD"))
    if protocol.endswith("SSL"):
        context = ssl.create_default_context(cafile=said("CA"))
        if said("CERTIFICATE"):
            context.load_cert_chain(said("CERTIFICATE"))
        given["ssl_context"] = context
    return given
