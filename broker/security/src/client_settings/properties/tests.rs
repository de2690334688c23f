use super::*;

/// The resolved settings of a file and flags, followed by the warnings; or the error.
fn resolved(file: &str, flags: &[&str]) -> String {
    let resolve = || {
        let mut all = ClientProperties::parse_file(file.as_bytes())?;
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        all.overlay(ClientProperties::parse_flags(&flags)?);
        let warnings = all.resolve()?;
        let values = all.values.iter().map(|(name, value)| format!("{name}={value}"));
        Ok::<_, String>(values.chain(warnings).collect::<Vec<_>>().join("|"))
    };
    resolve().unwrap_or_else(|error| format!("error: {error}"))
}

#[test]
fn each_file_is_read_by_the_rules_of_its_client() {
    let librdkafka = "# kcat\r\nmetadata.broker.list=a\\:1\r\nsecurity.protocol=sasl_ssl\r\n\
                      sasl.password=a\\u\\tb\\ \r\nsasl.mechanisms=PLAIN\r\nsasl.username=DOMAIN\\tom\r\n\
                      session.timeout.ms=45000\r\n";
    assert_eq!(
        resolved(librdkafka, &[]),
        "bootstrap.servers=a:1|sasl.mechanism=PLAIN|sasl.password=a\\u\\tb\\|sasl.username=DOMAIN\\tom|\
         security.protocol=SASL_SSL|these settings are ignored: session.timeout.ms"
    );
    let java = "bootstrap.servers a\\:1\nsecurity.protocol: SASL_SSL\nsasl.jaas.config=M required \\\n  a='b';\n\
                client.dns.lookup=use_all_dns_ips\nssl.truststore.type=PKCS12\nacks=all\nsasl.username=x\n";
    assert_eq!(
        resolved(java, &[]),
        "bootstrap.servers=a:1|sasl.jaas.config=M required a='b';|security.protocol=SASL_SSL|\
         these settings are ignored: acks, sasl.username"
    );
    let padded = ClientProperties::parse_file(b"ssl.truststore.password=changeit \t").unwrap();
    assert_eq!(padded.get("ssl.truststore.password"), Some("changeit"));
}

#[test]
fn the_protocol_is_never_weaker_than_a_scheme() {
    for (configured, addresses, expected) in [
        ("", "PLAINTEXT://a:1/, b", "bootstrap.servers=a:1,b|security.protocol=PLAINTEXT"),
        ("", "PLAINTEXT://:1,::1", "bootstrap.servers=localhost:1,::1|security.protocol=PLAINTEXT"),
        ("", "a:1,ssl://b:2", "bootstrap.servers=a:1,b:2|security.protocol=SSL"),
        ("", "a:1\\nssl://b:2,\\tc", "bootstrap.servers=a:1,b:2,c|security.protocol=SSL"),
        ("", "SASL_SSL://a:1", "security.protocol=SASL_SSL"),
        ("", "SASL_PLAINTEXT://a:1", "security.protocol=SASL_PLAINTEXT"),
        ("SASL_SSL", "PLAINTEXT://a:1", "security.protocol=SASL_SSL"),
        ("SSL", "INTERNAL://a:1", "bootstrap.servers=a:1|security.protocol=SSL"),
        ("PLAINTEXT", "SSL://a:1", "error: a bootstrap address starts with SSL://, but"),
        ("SASL_PLAINTEXT", "SASL_SSL://a:1", "`security.protocol` is SASL_PLAINTEXT"),
        ("SSL", "SASL_SSL://a:1", "`security.protocol` is SSL"),
        ("", "TLS://a:1", "error: the scheme TLS:// of a bootstrap address is not a security protocol"),
        ("SSL", "https://a:1", "error: the scheme HTTPS://"),
        ("TLS", "a:1", "error: `security.protocol`: TLS is not a valid"),
        ("", ",", "error: there is no bootstrap address"),
    ] {
        let found = resolved(&format!("security.protocol={configured}\nbootstrap.servers={addresses}"), &[]);
        assert!(found.contains(expected), "{configured} {addresses}: {found}");
    }
    assert!(resolved("", &["brokers=SSL://a", "tls.enabled=false"]).starts_with("error: "));
}

#[test]
fn flags_replace_stores_and_passwords_in_any_form() {
    let file = "bootstrap.servers=a\nsecurity.protocol=SSL\nssl.truststore.location=t\n\
                ssl.truststore.password=p\nsasl.jaas.config=j\nssl.keystore.location=k";
    assert_eq!(
        resolved(file, &["brokers=b", "tls.ca=ca.pem", "user=u", "pass=a=b"]),
        "bootstrap.servers=b|sasl.mechanism=SCRAM-SHA-256|sasl.password=a=b|sasl.username=u|\
         security.protocol=SASL_SSL|ssl.ca.location=ca.pem|ssl.keystore.location=k"
    );
}

#[test]
fn settings_without_effect_are_named_and_unsupported_security_is_rejected() {
    let handler = "sasl.login.callback.handler.class";
    for (lines, flags, expected) in [
        ("security.protocol=SSL\nssl.crl.location=x", &[][..], "error: `ssl.crl.location` is not supported"),
        ("ssl.crl.location=x", &[], "`security.protocol` is PLAINTEXT, which does not use ssl.crl.location"),
        ("security.protocol=SSL\nsasl.username=x", &[], "is SSL, which does not use sasl.username"),
        (&format!("{handler}=io.strimzi.Handler"), &["user=u"], &format!("are ignored: {handler}")),
        (&format!("{handler}=org.apache.kafka.Handler"), &["user=u"], "protocol=SASL_PLAINTEXT"),
        ("ssl.engine.factory.class=a.B", &["tls.enabled=true"], "error: `ssl.engine.factory.class` is not"),
        ("config.providers=env\nssl.key.password=${env:P}", &[], "error: `ssl.key.password` refers to"),
        ("security.protocl=SSL", &[], "these settings are ignored: security.protocl"),
        ("", &["security.protocl=SSL"], "error: `security.protocl` is not a supported security setting"),
        ("", &["tls.insecure_skip_verify=true"], "certificate verification is disabled"),
        ("enable.ssl.certificate.verification=no", &["tls.enabled=true"], "must be true or false"),
    ] {
        let found = resolved(&format!("bootstrap.servers=a\n{lines}"), flags);
        assert!(found.contains(expected), "{lines}: {found}");
    }
}

#[test]
fn messages_and_redacted_values_contain_no_secrets() {
    assert!(resolved("bootstrap.servers=a\nMIIEhunter2==", &[]).ends_with("are ignored: line 2"));
    for flag in ["hunter2", "hunter2=", "brokers=alice:hunter2@a"] {
        assert!(!resolved("bootstrap.servers=a", &[flag]).contains("hunter2"), "{flag}");
    }
    let file = "sasl.jaas.config=hunter2\nssl.key.pem=hunter2\nssl.key.password=hunter2\n\
                sasl.oauthbearer.client.secret=hunter2\nsasl.oauthbearer.config=hunter2\n\
                sasl.oauthbearer.token.endpoint.url=https://a:hunter2@idp/token?key=hunter2";
    let redacted = ClientProperties::parse_file(file.as_bytes()).unwrap().redacted();
    assert_eq!(redacted.len(), 6);
    assert_eq!(redacted.into_values().flatten().collect::<Vec<_>>(), ["https://[hidden]@idp/token?[hidden]"]);
}
