//! Settings for encryption, authentication and authorization.

use super::*;

table! {
    SETTINGS: BrokerSetting;
    row("authorizer.class.name", String, Text(""), Any, Low, ReadOnly, Honoured,
        "The authorizer; authorization is disabled if empty. Kafka's \
         `org.apache.kafka.metadata.authorizer.StandardAuthorizer` is built in.") => AUTHORIZER_CLASS_NAME: String;
    row("principal.builder.class", Class, Text("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any, Medium, PerBroker, NotYet,
        "Plug-in that determines the principal of a connection.") => PRINCIPAL_BUILDER_CLASS: String;
    row("security.providers", String, Null, Any, Low, ReadOnly, NotYet,
        "Java security providers to add.");
    row("delegation.token.secret.key", Password, Null, Any, Medium, ReadOnly, Honoured,
        "Secret that signs delegation tokens.") => DELEGATION_TOKEN_SECRET_KEY: Option<String>;
    row("delegation.token.max.lifetime.ms", Long, Text("604800000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "Maximum lifetime of a delegation token, including renewals.") => DELEGATION_TOKEN_MAX_LIFETIME_MS: i64;
    row("delegation.token.expiry.time.ms", Long, Text("86400000"), AtLeast(1), Medium, ReadOnly, Honoured,
        "How long a delegation token is valid before it must be renewed.") => DELEGATION_TOKEN_EXPIRY_TIME_MS: i64;
    row("delegation.token.expiry.check.interval.ms", Long, Text("3600000"), AtLeast(1), Low, ReadOnly, Honoured,
        "How often to check for expired delegation tokens.") => DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS: Duration;
    row("sasl.enabled.mechanisms", List, Text("GSSAPI"), Elements { may_be_empty: true }, Medium, PerBroker, Honoured,
        "SASL mechanisms that clients may use.") => SASL_ENABLED_MECHANISMS: Vec<String>;
    row("sasl.mechanism.inter.broker.protocol", String, Text("GSSAPI"), Any, Medium, PerBroker, Honoured,
        "SASL mechanism for connections between brokers.") => SASL_MECHANISM_INTER_BROKER_PROTOCOL: String;
    row("sasl.mechanism.controller.protocol", String, Text("GSSAPI"), Any, High, ReadOnly, Honoured,
        "SASL mechanism for connections to controllers.") => SASL_MECHANISM_CONTROLLER_PROTOCOL: String;
    row("sasl.jaas.config", Password, Null, Any, Medium, PerBroker, Honoured,
        "JAAS configuration of a SASL mechanism.") => SASL_JAAS_CONFIG: Option<String>;
    row("sasl.client.callback.handler.class", Class, Null, Any, Medium, ReadOnly, NotYet,
        "Plug-in that handles SASL client callbacks.");
    row("sasl.login.callback.handler.class", Class, Null, Any, Medium, ReadOnly, NotYet,
        "Plug-in that obtains credentials.");
    row("sasl.server.callback.handler.class", Class, Null, Any, Medium, ReadOnly, Honoured,
        "Plug-in that verifies credentials.") => SASL_SERVER_CALLBACK_HANDLER_CLASS: Option<String>;
    row("sasl.login.class", Class, Null, Any, Medium, ReadOnly, NotYet,
        "Plug-in that implements Kafka's `Login` interface.");
    row("sasl.server.max.receive.size", Int, Text("524288"), AtLeast(0), Medium, ReadOnly, Honoured,
        "Maximum size of a SASL message.") => SASL_SERVER_MAX_RECEIVE_SIZE: usize, sasl_receive_max_bytes;
    row("sasl.login.connect.timeout.ms", Int, Null, Any, Low, ReadOnly, NotYet,
        "Timeout for connecting to the identity provider.");
    row("sasl.login.read.timeout.ms", Int, Null, Any, Low, ReadOnly, NotYet,
        "Timeout for a response from the identity provider.");
    row("sasl.login.refresh.buffer.seconds", Short, Text("300"), Any, Medium, PerBroker, Accepted(RENEWED),
        "Minimum time before its expiry at which a credential is refreshed.");
    row("sasl.login.refresh.min.period.seconds", Short, Text("60"), Any, Medium, PerBroker, Accepted(RENEWED),
        "Minimum time between two credential refreshes.");
    row("sasl.login.refresh.window.factor", Double, Text("0.8"), Any, Medium, PerBroker, Accepted(RENEWED),
        "Fraction of its lifetime after which a credential is refreshed.");
    row("sasl.login.refresh.window.jitter", Double, Text("0.05"), Any, Medium, PerBroker, Accepted(RENEWED),
        "Random jitter of the refresh time, as a fraction of the credential's lifetime.");
    row("sasl.login.retry.backoff.ms", Long, Text("100"), Any, Low, ReadOnly, NotYet,
        "Initial backoff after a failed authentication with the identity provider.");
    row("sasl.login.retry.backoff.max.ms", Long, Text("10000"), Any, Low, ReadOnly, NotYet,
        "Maximum backoff after a failed authentication with the identity provider.");
    row("sasl.kerberos.service.name", String, Null, Any, Medium, PerBroker, Honoured,
        "Kerberos service name of the broker.") => SASL_KERBEROS_SERVICE_NAME: Option<String>;
    row("sasl.kerberos.kinit.cmd", String, Text("/usr/bin/kinit"), Any, Medium, PerBroker, Accepted(KERBEROS),
        "Path of kinit.");
    row("sasl.kerberos.min.time.before.relogin", Long, Text("60000"), Any, Medium, PerBroker, Accepted(KERBEROS),
        "Minimum time between two Kerberos ticket refreshes.");
    row("sasl.kerberos.principal.to.local.rules", List, Text("DEFAULT"), Elements { may_be_empty: true }, Medium, PerBroker, Honoured,
        "Rules that map Kerberos principals to user names.") => SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES: Vec<String>;
    row("sasl.kerberos.ticket.renew.jitter", Double, Text("0.05"), Any, Medium, PerBroker, Accepted(KERBEROS),
        "Random jitter of the ticket renewal time.");
    row("sasl.kerberos.ticket.renew.window.factor", Double, Text("0.8"), Any, Medium, PerBroker, Accepted(KERBEROS),
        "Fraction of its lifetime after which a ticket is renewed.");
    row("sasl.oauthbearer.assertion.algorithm", String, Text("RS256"), OneOfAnyCase(&["ES256", "RS256"]), Medium, ReadOnly, NotYet,
        "Algorithm that signs the JWT assertion.");
    row("sasl.oauthbearer.assertion.claim.aud", String, Null, Any, Medium, ReadOnly, NotYet,
        "Audience (aud) claim of the JWT assertion.");
    row("sasl.oauthbearer.assertion.claim.exp.seconds", Int, Text("300"), Between(0, 86_400), Low, ReadOnly, NotYet,
        "How long the JWT assertion is valid.");
    row("sasl.oauthbearer.assertion.claim.iss", String, Null, Any, Medium, ReadOnly, NotYet,
        "Issuer (iss) claim of the JWT assertion.");
    row("sasl.oauthbearer.assertion.claim.jti.include", Boolean, Text("false"), Any, Medium, ReadOnly, NotYet,
        "Whether the JWT assertion includes a unique ID (jti).");
    row("sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Text("60"), Between(0, 3600), Low, ReadOnly, NotYet,
        "How long before its creation the JWT assertion is valid (nbf).");
    row("sasl.oauthbearer.assertion.claim.sub", String, Null, Any, Medium, ReadOnly, NotYet,
        "Subject (sub) claim of the JWT assertion.");
    row("sasl.oauthbearer.assertion.file", String, Null, Any, Medium, ReadOnly, NotYet,
        "File with a pre-generated JWT assertion.");
    row("sasl.oauthbearer.assertion.private.key.file", String, Null, Any, Medium, ReadOnly, NotYet,
        "File with the private key that signs the JWT assertion.");
    row("sasl.oauthbearer.assertion.private.key.passphrase", Password, Null, Any, Medium, ReadOnly, NotYet,
        "Passphrase of the private key that signs the JWT assertion.");
    row("sasl.oauthbearer.assertion.template.file", String, Null, Any, Medium, ReadOnly, NotYet,
        "File with additional claims for the JWT assertion.");
    row("sasl.oauthbearer.client.credentials.client.id", String, Null, Any, Medium, ReadOnly, NotYet,
        "OAuth client ID at the identity provider.");
    row("sasl.oauthbearer.client.credentials.client.secret", Password, Null, Any, Medium, ReadOnly, NotYet,
        "OAuth client secret at the identity provider.");
    row("sasl.oauthbearer.clock.skew.seconds", Int, Text("30"), Any, Low, ReadOnly, Honoured,
        "Allowed clock skew between the broker and the identity provider.") => SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: i64;
    row("sasl.oauthbearer.expected.audience", List, Text(""), Elements { may_be_empty: true }, High, ReadOnly, Honoured,
        "Accepted audiences of a token.") => SASL_OAUTHBEARER_EXPECTED_AUDIENCE: Vec<String>;
    row("sasl.oauthbearer.expected.issuer", String, Null, Any, High, ReadOnly, Honoured,
        "Required issuer of a token.") => SASL_OAUTHBEARER_EXPECTED_ISSUER: Option<String>;
    row("sasl.oauthbearer.jwks.endpoint.url", String, Null, Any, Medium, ReadOnly, Honoured,
        "URL of the identity provider's signing keys (JWKS).") => SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: Option<String>;
    row("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, Text("3600000"), Any, Low, ReadOnly, Honoured,
        "How often the JWKS is refreshed.") => SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: i64;
    row("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Long, Text("100"), Any, Low, ReadOnly, Honoured,
        "Initial backoff after a failed JWKS request.") => SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS: i64;
    row("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Long, Text("10000"), Any, Low, ReadOnly, Honoured,
        "Maximum backoff after a failed JWKS request.") => SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS: i64;
    row("sasl.oauthbearer.jwt.retriever.class", Class, Text("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever"), Any, Medium, ReadOnly, NotYet,
        "Plug-in that retrieves tokens.");
    row("sasl.oauthbearer.allow.unverified.audience", Boolean, Text("false"), Any, Medium, ReadOnly, Honoured,
        "Whether tokens are accepted when no expected audience is configured.")
        => SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE: bool;
    row("sasl.oauthbearer.allow.unverified.issuer", Boolean, Text("false"), Any, Medium, ReadOnly, Honoured,
        "Whether tokens are accepted when no expected issuer is configured.") => SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER: bool;
    row("sasl.oauthbearer.jwt.validator.class", Class, Text("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"), Any, Medium, ReadOnly, NotYet,
        "Plug-in that validates tokens.") => SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS: String;
    row("sasl.oauthbearer.scope", String, Null, Any, Medium, ReadOnly, NotYet,
        "Scope to request for a token.");
    row("sasl.oauthbearer.scope.claim.name", String, Text("scope"), Any, Low, ReadOnly, Accepted(SCOPES),
        "Name of the claim that contains a token's scope.");
    row("sasl.oauthbearer.sub.claim.name", String, Text("sub"), Any, Low, ReadOnly, Honoured,
        "Name of the claim that contains a token's user.") => SASL_OAUTHBEARER_SUB_CLAIM_NAME: String;
    row("sasl.oauthbearer.token.endpoint.url", String, Null, Any, Medium, ReadOnly, NotYet,
        "URL of the identity provider's token endpoint.");
    row("ssl.allow.dn.changes", Boolean, Text("false"), Any, Low, ReadOnly, NotYet,
        "Whether an updated certificate may have a different distinguished name.");
    row("ssl.allow.san.changes", Boolean, Text("false"), Any, Low, ReadOnly, NotYet,
        "Whether an updated certificate may omit subject alternative names.");
    row("ssl.cipher.suites", List, Text(""), Elements { may_be_empty: true }, Medium, PerBroker, Honoured,
        "Enabled cipher suites; all secure ones if empty.") => SSL_CIPHER_SUITES: Vec<String>;
    row("ssl.client.auth", String, Text("none"), OneOf(&["required", "requested", "none"]), Medium, PerBroker, Honoured,
        "Whether client certificates are required, requested or not used.") => SSL_CLIENT_AUTH: String;
    row("ssl.enabled.protocols", List, Text("TLSv1.2,TLSv1.3"), Elements { may_be_empty: true }, Medium, PerBroker, Honoured,
        "Enabled TLS versions.") => SSL_ENABLED_PROTOCOLS: Vec<String>;
    row("ssl.endpoint.identification.algorithm", String, Text("https"), Any, Low, PerBroker, Honoured,
        "How a server's host name is verified against its certificate.");
    row("ssl.engine.factory.class", Class, Null, Any, Low, PerBroker, NotYet,
        "Plug-in that creates TLS engines.") => SSL_ENGINE_FACTORY_CLASS: Option<String>;
    row("ssl.key.password", Password, Null, Any, Medium, PerBroker, Honoured,
        "Password of the private key.");
    row("ssl.keymanager.algorithm", String, Text("SunX509"), Any, Medium, PerBroker, Accepted(RUSTLS),
        "Algorithm of Java's key manager.");
    row("ssl.keystore.certificate.chain", Password, Null, Any, Medium, PerBroker, Honoured,
        "Certificate chain, as PEM text.");
    row("ssl.keystore.key", Password, Null, Any, Medium, PerBroker, Honoured,
        "Private key, as PEM text.") => SSL_KEYSTORE_KEY: Option<String>;
    row("ssl.keystore.location", String, Null, Any, Medium, PerBroker, Honoured,
        "Key store file with the private key and its certificate.") => SSL_KEYSTORE_LOCATION: Option<String>;
    row("ssl.keystore.password", Password, Null, Any, Medium, PerBroker, Honoured,
        "Password of the key store.");
    row("ssl.keystore.type", String, Text("JKS"), Any, Medium, PerBroker, Accepted(FORMATS),
        "Format of the key store.");
    row("ssl.principal.mapping.rules", String, Text("DEFAULT"), Any, Low, ReadOnly, Honoured,
        "Rules that map certificate subjects to user names.") => SSL_PRINCIPAL_MAPPING_RULES: String;
    row("ssl.protocol", String, Text("TLSv1.3"), Any, Medium, PerBroker, Accepted(RUSTLS),
        "Preferred TLS version.");
    row("ssl.provider", String, Null, Any, Medium, PerBroker, Accepted(RUSTLS),
        "Java's TLS provider.");
    row("ssl.secure.random.implementation", String, Null, Any, Low, PerBroker, Accepted(RUSTLS),
        "Java's random number generator for TLS.");
    row("ssl.trustmanager.algorithm", String, Text("PKIX"), Any, Medium, PerBroker, Accepted(RUSTLS),
        "Algorithm of Java's trust manager.") => SSL_TRUSTMANAGER_ALGORITHM: String;
    row("ssl.truststore.certificates", Password, Null, Any, Medium, PerBroker, Honoured,
        "Trusted certificates, as PEM text.") => SSL_TRUSTSTORE_CERTIFICATES: Option<String>;
    row("ssl.truststore.location", String, Null, Any, Medium, PerBroker, Honoured,
        "Trust store file with the trusted certificates.") => SSL_TRUSTSTORE_LOCATION: Option<String>;
    row("ssl.truststore.password", Password, Null, Any, Medium, PerBroker, Honoured,
        "Password of the trust store.");
    row("ssl.truststore.type", String, Text("JKS"), Any, Medium, PerBroker, Accepted(FORMATS),
        "Format of the trust store.");
}
