use security::sasl::credentials::client_entry;

use super::*;
use crate::values::Origin;

const FILE: &str = r#"
/* Users of
   all listeners. */
KafkaServer {
    org.apache.kafka.common.security.scram.ScramLoginModule required username="node" password="${node.password}";
    org.apache.kafka.common.security.plain.PlainLoginModule required
        username="admin" password="a"
        user_admin="a" // user_bob="b" user_eve="e"
        ;
    org.apache.kafka.common.security.plain.PlainLoginModule optional user_admin="second" user_carol="${{c}}${/}";
    com.sun.security.auth.module.Krb5LoginModule required keyTab="${user.home}/key" principal="kafka/host";
};
inner.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_dave="d"; };
empty.KafkaServer {};
KafkaClient { org.apache.kafka.common.security.plain.PlainLoginModule required username="tool" password="t"; };
"#;
const OPTIONS: &str = "-Xmx1g -Djava.security.auth.login.config=/etc/jaas.conf -Dnode.password=n";

fn java(options: &str) -> JavaOptions {
    let environment = [("KAFKA_OPTS", options), ("HOME", "/home/kafka")];
    JavaOptions::new(&environment.map(|(name, value)| (name.to_owned(), value.to_owned())), |path| match path
        .to_str()
    {
        Some("/etc/jaas.conf") => Ok(FILE.into()),
        Some("/etc/twice.conf") => Ok("A {};\nA {};".into()),
        Some("/etc/open.conf") => Ok("A {\n Module required a=\"geheim\"\n};".into()),
        _ => Err("no such file".to_owned()),
    })
}

fn values(settings: &[(&str, &str)]) -> Values {
    let mut values = Values::default();
    for (name, text) in settings {
        values.set(name, text, Origin::CommandLine((*name).to_owned())).unwrap();
    }
    values
}

fn sasl(options: &str, listener: &str, settings: &[(&str, &str)]) -> Result<Sasl, String> {
    let values = values(&[&[(SASL_ENABLED_MECHANISMS.name, "PLAIN")], settings].concat());
    let modules = JaasModules { values: &values, listener, java: &java(options) };
    of(&values.narrowed_to(listener), &modules).map_err(|(_, cause)| cause)
}

#[test]
fn users_come_from_the_nearest_setting_or_section() {
    let users = |options: &str, listener: &str, settings: &[(&str, &str)]| {
        let users = sasl(options, listener, settings).unwrap().users;
        users.into_iter().map(|(name, it)| format!("{name}:{}", it.0.unwrap())).collect::<Vec<_>>().join(" ")
    };
    let zoe = "PlainLoginModule required user_zoe=z;";
    let general = "admin:a carol:${{c}}/";
    assert_eq!(users(OPTIONS, "OUTER", &[]), general);
    assert_eq!(users(OPTIONS, "EMPTY", &[]), general);
    assert_eq!(users(&OPTIONS.replace("=/etc", "==file:///etc"), "OUTER", &[]), general);
    assert_eq!(users(OPTIONS, "INNER", &[]), "dave:d");
    assert_eq!(users(OPTIONS, "OUTER", &[(SASL_JAAS_CONFIG.name, zoe)]), general);
    assert_eq!(users("", "OUTER", &[(SASL_JAAS_CONFIG.name, zoe)]), "zoe:z");
    for own in ["listener.name.inner.plain.sasl.jaas.config", "listener.name.inner.sasl.jaas.config"] {
        assert_eq!(users(OPTIONS, "INNER", &[(own, zoe)]), "zoe:z");
        assert_eq!(users("-Djava.security.auth.login.config=/missing", "INNER", &[(own, zoe)]), "zoe:z");
    }
}

#[test]
fn nodes_and_tools_authenticate_with_the_jaas_file() {
    let setting = SASL_MECHANISM_INTER_BROKER_PROTOCOL;
    let credentials = |listener, mechanism| {
        let (values, java) = (&values(&[(setting.name, mechanism)]), &java(OPTIONS));
        let credentials = credentials(&JaasModules { values, listener, java }, setting)?;
        Ok::<_, String>(format!("{}:{}", credentials.user, credentials.password.0.unwrap()))
    };
    assert_eq!(credentials("OUTER", "PLAIN").unwrap(), "admin:a");
    assert_eq!(credentials("OUTER", "SCRAM-SHA-512").unwrap(), "node:n");
    assert!(
        credentials("INNER", "PLAIN")
            .unwrap_err()
            .contains("`inner.KafkaServer` of JAAS file /etc/jaas.conf")
    );
    assert!(credentials("INNER", "SCRAM-SHA-512").is_err(), "the listener's section hides the general one");
    let tool = client_entry(Mechanism::Plain, None, &java(OPTIONS)).unwrap().unwrap();
    assert_eq!(tool.option("username"), Some("tool"));
}

#[test]
fn faulty_jaas_file_is_reported_with_its_line_and_without_secrets() {
    for (options, expected) in [
        (OPTIONS.replace("jaas.conf", "missing"), "cannot read /etc/missing"),
        (OPTIONS.replace("jaas.conf", "twice.conf"), "twice.conf, line 2: this section has the name"),
        (OPTIONS.replace("jaas.conf", "open.conf"), "open.conf, line 3: the entry does not end"),
        (OPTIONS.replace("password=n", "password="), "jaas.conf, line 5: a `${...}`"),
        (OPTIONS.replace("-Dnode", "-Dother"), "jaas.conf, line 5: a `${...}`"),
        (String::new(), "KAFKA_OPTS"),
    ] {
        let message = sasl(&options, "OUTER", &[]).unwrap_err();
        assert!(message.contains(expected) && !message.contains("geheim"), "{message}");
    }
}

#[test]
fn kerberos_takes_its_files_and_realm_from_java_options() {
    let gssapi =
        |more: &str| sasl(&format!("{OPTIONS} {more}"), "OUTER", &[(SASL_ENABLED_MECHANISMS.name, "GSSAPI")]);
    let found = gssapi("-Djava.security.krb5.realm=MILL").unwrap().gssapi.unwrap();
    assert_eq!((&*found.keytab, found.principal.as_deref()), ("/home/kafka/key", Some("kafka/host@MILL")));
    assert_eq!(found.default_realm.as_deref(), Some("MILL"));
    assert!(
        gssapi("-Djava.security.krb5.conf=/etc/missing").unwrap_err().contains("cannot read /etc/missing")
    );
}

#[test]
fn identity_provider_uses_the_trust_store_of_the_jaas_entry_or_the_jvm() {
    let https = |options: &str| {
        let jaas = format!("OAuthBearerLoginModule required {options};");
        let settings = [
            (SASL_ENABLED_MECHANISMS.name, "OAUTHBEARER"),
            ("sasl.oauthbearer.jwks.endpoint.url", "https://localhost/keys"),
            (SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER.name, "true"),
            (SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name, "kafka"),
            ("listener.name.outer.oauthbearer.sasl.jaas.config", &jaas),
        ];
        sasl("-Djavax.net.ssl.trustStore=/jvm.p12", "OUTER", &settings).unwrap().oauthbearer.unwrap().https
    };
    assert_eq!(https("").trust_store.location, Some("/jvm.p12".into()));
    let own = https(r#"ssl.truststore.location="/ca.pem" ssl.endpoint.identification.algorithm="""#);
    assert_eq!((own.trust_store.location, own.checks_host_name), (Some("/ca.pem".into()), true));
}
