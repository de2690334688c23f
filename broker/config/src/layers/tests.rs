use std::path::PathBuf;

use crate::values::names;
use crate::variables::{VariableTarget, meaning, to_variable_form};
use crate::{CommandLine, Config, Sources, kafka_variables};

const TLS: &str = "listeners=SAFE://:1\nlistener.security.protocol.map=SAFE:SSL\nssl.keystore.location=/k\n";
const SASL: &str = "listeners=SAFE://:1\nlistener.security.protocol.map=SAFE:SASL_PLAINTEXT\n\
                    sasl.enabled.mechanisms=SCRAM-SHA-256\n";
const IMAGE: &str = "MILLSTREAM_IN_IMAGE=true";
const FILE_PROVIDER: &str = "org.apache.kafka.common.config.provider.FileConfigProvider";

/// Loads a configuration. `file` is a properties file unless it is empty. The other arguments are
/// `NAME=VALUE` pairs.
fn load(file: &str, environment: &[&str], set: &[&str]) -> Result<Config, String> {
    let settings = set.iter().map(|it| (*it).to_owned()).collect();
    load_with(file, environment, &CommandLine { settings, ..CommandLine::default() })
}

fn load_with(file: &str, environment: &[&str], command_line: &CommandLine) -> Result<Config, String> {
    let pairs = environment.iter().map(|it| it.split_once('=').unwrap());
    let sources = Sources {
        file: (!file.is_empty()).then_some(("server.properties", file.as_bytes())),
        environment: pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect(),
        command_line,
        cpus: 1,
        host_name: "here",
        read: |path| match path.to_str() {
            Some("/secrets") => Ok(b"plain=geheim\nodd=a${b:c}".to_vec()),
            Some("/etc/kafka/secrets/credentials") => Ok(b"geheim\n".to_vec()),
            Some("/volume/meta.properties") => Ok(Vec::new()),
            Some("/proc/self/mounts") => {
                Ok(b"overlay / overlay rw 0 0\n/dev/vda /bitnami ext4 rw 0 0".to_vec())
            }
            _ => Err("No such file".to_owned()),
        },
        resolve: |path| (!path.to_string_lossy().contains("/bitnami/")).then(|| path.to_owned()),
    };
    Config::load(&sources).map_err(|error| error.to_string())
}

/// Returns everything that startup would print.
fn output(loaded: Result<Config, String>) -> String {
    loaded.map_or_else(|error| error, |config| [config.warnings, config.notes].concat().join("\n"))
}

/// Loads the same setting from the file, from both kinds of variables and from the command line.
fn from_each_source(base: &str, name: &str, text: &str) -> [Result<Config, String>; 4] {
    let kafka_variable = name.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
    [
        load(&format!("node.id=1\n{base}\n{name}={text}"), &[], &[]),
        load(base, &[IMAGE, &format!("KAFKA_{kafka_variable}={text}")], &[]),
        load(base, &[&format!("MILLSTREAM_{}={text}", to_variable_form(name))], &[]),
        load(base, &[], &[&format!("{name}={text}")]),
    ]
}

fn text_for(config: &Config, listener: &str, mechanism: &str, name: &str) -> String {
    config.values.narrowed_to(listener).narrowed_to(mechanism).value(name).unwrap().to_string()
}

#[test]
fn restriction_that_would_not_be_enforced_refuses_the_start_from_every_source() {
    let http = "http_listen=:2";
    let both = format!("{TLS}{SASL}listener.security.protocol.map=SAFE:SASL_SSL\nssl.client.auth=required");
    let member = "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=2@c:1\n\
                  inter.broker.listener.name=PLAINTEXT\ncontroller.listener.names=CONTROLLER";
    let default_builder =
        "principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
    for (base, name, text) in [
        (TLS, "listener.name.save.ssl.client.auth", "required"),
        (&format!("{TLS}ssl.client.auth=required"), "listener.name.ssl.ssl.truststore.location", "/t"),
        (&format!("{TLS}ssl.client.auth=none"), "ssl.client.auht", "required"),
        (TLS, "ssl.enabled.protocol", "TLSv1.3"),
        (TLS, "listener.name.save.ssl.cipher.suites", "TLS_AES_256_GCM_SHA384"),
        (SASL, "listener.name.save.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        (SASL, "listener.name.save.scram-sha-256.connections.max.reauth.ms", "5"),
        ("max.connections=9", "max.conections", "5"),
        ("", "delete.topics.enable", "false"),
        ("allow.everyone.if.no.acl.found=true", "allow.everyone.if.no.acls.found", "false"),
        (TLS, "listener.name.safe.plain.ssl.client.auth", "required"),
        (TLS, "listener.name.safe.ssl.client.auht", "required"),
        (TLS, "ssl.client.auht", "required"),
        (TLS, "ssl.trustmanager.algorithm", "SPIFFE"),
        (TLS, "principal.builder.class", "org.apache.kafka.mine.Builder"),
        (&format!("{TLS}{default_builder}"), "listener.name.safe.principal.builder.class", "com.example.Own"),
        (SASL, "listener.name.safe.ssl.client.auth", "required"),
        (&both, "listener.name.save.ssl.client.auth", "required"),
        (SASL, "listener.name.safe.scram-sha256.connections.max.reauth.ms", "5"),
        (SASL, "listener.name.safe.sasl.server.max.receive.size", "5"),
        ("", "listener.name.plaintext.max.connections.per.ip", "5"),
        ("", "listener.name.other.max.connections", "5"),
        ("", "authorizer.classname", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("", "allow.everyone.if.no.acl.found", "false"),
        ("", "client.quota.callback.class", "com.example.Own"),
        (http, "listener.name.http.ssl.client.auth", "required"),
        (http, "listener.name.http.max.connections", "5"),
        (member, "listener.name.controller.ssl.truststore.location", "/t"),
        (member, "security.inter.broker.protocol", "SSL"),
    ] {
        load(base, &[], &[]).unwrap();
        for (source, loaded) in from_each_source(base, name, text).into_iter().enumerate() {
            assert!(loaded.is_err(), "{name} from source {source}: {}", output(loaded));
        }
    }
    assert!(load(&format!("{TLS}SSL.Client.Auth=required"), &[], &[]).is_err());
    let policy = "KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME=com.example.Own";
    assert!(load("create.topic.policy.class.name=", &[IMAGE, policy], &[]).is_err());
}

#[test]
fn harmless_setting_without_effect_is_only_a_warning() {
    let required = format!("{TLS}listener.name.safe.ssl.client.auth=required");
    for (base, name, text) in [
        (TLS, "listener.name.save.ssl.client.auth", "none"),
        (TLS, "listener.name.save.ssl.keystore.location", "/other"),
        (TLS, "listener.name.old.ssl.client.auth", "requested"),
        (TLS, "listener.name.old.ssl.truststore.location", "/t"),
        (TLS, "listener.name.old.ssl.enabled.protocols", "TLSv1.2,TLSv1.1"),
        (SASL, "listener.name.old.sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        (SASL, "listener.name.old.sasl.oauthbearer.expected.audience", "kafka"),
        (SASL, "listener.name.old.plain.connections.max.reauth.ms", "5"),
        ("max.connections=5", "listener.name.old.max.connections", "9"),
        (&required, "listener.name.old.ssl.client.auth", "required"),
        ("", "listener.name.old.ssl.client.auth", "required"),
        ("", "listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN"),
        ("", "ssl.client.auth", "required"),
        ("", "super.users", "User:admin"),
        ("http_listen=:2", "listener.name.http.ssl.keystore.location", "/k"),
    ] {
        for loaded in from_each_source(base, name, text) {
            let warnings = loaded.unwrap().warnings;
            assert!(warnings.len() == 1 && warnings[0].contains(name), "{name}: {warnings:?}");
        }
    }
    load(&format!("{TLS}my.reporter.ssl.truststore.location=/t\nssl.keystore.filename=k"), &[], &[]).unwrap();
}

#[test]
fn controller_listener_never_serves_clients() {
    let file = |names: &str| {
        format!(
            "{SASL}listeners=safe://:1,controller://:2\ncontroller.listener.names={names}\n\
             listener.security.protocol.map=safe:SASL_PLAINTEXT,controller:PLAINTEXT\n"
        )
    };
    assert_eq!(load(&file("controller"), &[], &[]).unwrap().listeners.len(), 1);
    for file in [file("CONTROLER"), file("QUORUM") + "controller.quorum.voters=1@here:2"] {
        assert!(load(&file, &[], &[]).unwrap_err().contains("looks like the controller's"));
    }
}

#[test]
fn every_setting_has_a_variable() {
    for name in names() {
        let variable = format!("MILLSTREAM_{}", to_variable_form(name));
        assert_eq!(meaning(&variable), Some(VariableTarget::Setting(name.to_owned())));
    }
    let environment = [
        "MILLSTREAM_KAFKA_METRICS_POLLING_INTERVAL_SECS=5",
        "MILLSTREAM_CORE_1_CPU=7",
        "MILLSTREAM_num_partitions=3",
        "MILLSTREAM_COMMAND_CONFIG=client.properties",
        "MILLSTREAM_PROFILE=prod",
    ];
    let config = load("", &environment, &[]).unwrap();
    assert_eq!((config.cores[1].plan.cpu, config.num_partitions, config.warnings), (Some(7), 3, vec![]));
}

#[test]
fn variable_of_a_listener_finds_it_whatever_its_name() {
    let set = [
        "listeners=SASL_SSL://:1,A-B://:2,C_PLAIN://:3",
        "listener.security.protocol.map=SASL_SSL:SASL_SSL,A-B:SSL,C_PLAIN:SASL_SSL",
        "ssl.keystore.location=/k",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "listener.name.a-b.max.connections=9",
    ];
    let environment = [
        "MILLSTREAM_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=required",
        "MILLSTREAM_LISTENER_NAME_SASL_SSL_SCRAM_SHA_512_CONNECTIONS_MAX_REAUTH_MS=5",
        "MILLSTREAM_LISTENER_NAME_A_B_SSL_CLIENT_AUTH=requested",
        "MILLSTREAM_LISTENER_NAME_A___B_SSL_CIPHER_SUITES=x",
        "MILLSTREAM_LISTENER_NAME_A_B_MAX_CONNECTIONS=1",
        "MILLSTREAM_LISTENER_NAME_C_PLAIN_CONNECTIONS_MAX_REAUTH_MS=6",
    ];
    let config = load("", &environment, &set).unwrap();
    assert_eq!(config.warnings, [""; 0]);
    assert_eq!(text_for(&config, "SASL_SSL", "", "ssl.client.auth"), "required");
    assert_eq!(text_for(&config, "SASL_SSL", "SCRAM-SHA-512", "connections.max.reauth.ms"), "5");
    assert_eq!(text_for(&config, "A-B", "", "ssl.client.auth"), "requested");
    assert_eq!(text_for(&config, "A-B", "", "ssl.cipher.suites"), "x");
    assert_eq!(text_for(&config, "A-B", "", "max.connections"), "9", "the command line wins");
    assert_eq!(text_for(&config, "C_PLAIN", "", "connections.max.reauth.ms"), "6");
}

#[test]
fn kafka_variables_configure_the_image() {
    let environment = [
        IMAGE,
        "CLUSTER_ID=4L6g3nShT-eMCtK--X86sw",
        "KAFKA_HEAP_OPTS=-Xmx1g",
        "KAFKA_CFG_NODE_ID=7",
        "KAFKA_NUM_PARTITIONS=2",
        "KAFKA_FETCH_MAX_BYTES=2000",
        "MILLSTREAM_FETCH_MAX_BYTES=300000",
        "KAFKA_ADVERTISED_LISTENERS=MY_SASL://a:1",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=MY_SASL:SASL_SSL",
        "KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256,\\\n  SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_MY__SASL_SCRAM___SHA___256_CONNECTIONS_MAX_REAUTH_MS=5",
        "KAFKA_SSL_KEYSTORE_FILENAME=broker.p12",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS=credentials",
    ];
    let config = load("num.partitions=9", &environment, &[]).unwrap();
    assert_eq!(config.warnings, [""; 0]);
    assert_eq!((config.node_id, config.num_partitions, config.fetch_max_bytes), (7, 2, 300_000));
    assert_eq!(config.cluster_id.as_deref(), Some("4L6g3nShT-eMCtK--X86sw"));
    assert_eq!(config.listeners[0].to_string(), "MY_SASL://0.0.0.0:1");
    assert_eq!(config.sasl["MY_SASL"].mechanisms.len(), 2);
    let text = |name| text_for(&config, "MY_SASL", "SCRAM-SHA-256", name);
    assert_eq!(
        ["connections.max.reauth.ms", "ssl.keystore.location", "ssl.keystore.password"].map(text),
        ["5", "/etc/kafka/secrets/broker.p12", "geheim"]
    );
    assert!(load("", &[IMAGE, "KAFKA_ZOOKEEPER_CONNECT=z:1"], &[]).unwrap_err().contains("KRaft"));
    assert!(output(load("", &[IMAGE, "KAFKA_OTHER=geheim"], &[])).ends_with("ignored: KAFKA_OTHER"));
}

#[test]
fn bitnami_variables_require_client_certificates() {
    for variable in ["KAFKA_TLS_CLIENT_AUTH=required", "KAFKA_TLS_SAFE_CLIENT_AUTH=required"] {
        let config = load(TLS, &[IMAGE, variable], &[]).unwrap();
        assert_eq!(text_for(&config, "SAFE", "", "ssl.client.auth"), "required");
    }
    assert!(load(TLS, &[IMAGE, "KAFKA_TLS_SAVE_CLIENT_AUTH=required"], &[]).is_err());
}

#[test]
fn empty_listeners_variable_counts_as_unset() {
    let environment = [IMAGE, "KAFKA_LISTENERS=", "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:1"];
    assert_eq!(load("", &environment, &[]).unwrap().listeners[0].to_string(), "PLAINTEXT://0.0.0.0:1");
}

#[test]
fn revocation_check_of_the_jvm_is_refused_where_certificates_are_verified() {
    let environment = ["KAFKA_OPTS=-Dcom.sun.net.ssl.checkRevocation=true"];
    load(TLS, &environment, &[]).unwrap();
    assert!(load(TLS, &environment, &["ssl.client.auth=required"]).unwrap_err().contains("revocation"));
}

#[test]
fn volume_at_the_data_directory_of_another_image_earns_a_warning() {
    let flags = CommandLine { defaults: vec!["log.dirs=/volume".to_owned()], ..CommandLine::default() };
    let is_warned = |environment: &[&str]| output(load_with("", environment, &flags)).contains("at /bitnami");
    assert!(is_warned(&[IMAGE]));
    assert!(!is_warned(&[]) && !is_warned(&[IMAGE, "KAFKA_LOG_DIRS=/bitnami/kafka/data"]));
}

#[test]
fn kafka_variables_elsewhere_earn_one_line_of_names() {
    let environment = ["KAFKA_NUM_PARTITIONS=2", "KAFKA_SSL_KEY_PASSWORD=geheim", "KAFKA_OPTS=-Dx=y"];
    let config = load("", &environment, &[]).unwrap();
    let [line] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
    assert!(line.contains(": KAFKA_NUM_PARTITIONS, KAFKA_SSL_KEY_PASSWORD;"), "{line}");
    assert_eq!(config.num_partitions, 1);
}

#[test]
fn image_switches_kafka_variables_on_and_has_the_weakest_defaults() {
    let image = include_str!("../../../../deploy/container/Containerfile");
    let (name, text) = image.lines().find_map(|line| line.strip_prefix("ENV ")?.split_once('=')).unwrap();
    assert!(kafka_variables::are_read(&[(name.to_owned(), text.to_owned())]));
    assert!(image.contains(r#"CMD ["start", "--default", "log.dirs=/var/lib/millstream", "--default", "#));
    let flags = CommandLine { defaults: vec!["log.dirs=/volume".to_owned()], ..CommandLine::default() };
    for (file, environment, dir) in [
        ("", &[][..], "/volume"),
        ("log.dir=/a", &[], "/a"),
        ("", &["MILLSTREAM_LOG_DIRS=/a"], "/a"),
        ("", &[IMAGE, "KAFKA_LOG_DIRS=/a"], "/a"),
    ] {
        assert_eq!(load_with(file, environment, &flags).is_ok(), dir == "/volume");
        let flags = CommandLine { auto_format: Some(true), ..flags.clone() };
        let config = load_with(file, environment, &flags).unwrap();
        assert_eq!(config.log_dirs, [PathBuf::from(dir)]);
        assert_eq!(config.warnings.len(), usize::from(dir != "/volume"), "the volume holds data");
    }
}

#[test]
fn no_unresolved_reference_becomes_a_secret() {
    for name in ["delegation.token.secret.key", "listener.name.safe.plain.sasl.jaas.config"] {
        for text in ["${file:/secrets:plain}", "x${SECRET}", "${file:/secrets:plain"] {
            for loaded in from_each_source(SASL, name, text) {
                assert!(loaded.unwrap_err().contains("`config.providers`"), "{name}={text}");
            }
        }
    }
    let secret =
        |loaded: Result<Config, String>| loaded.unwrap().delegation_tokens.unwrap().secret.0.unwrap();
    let declared = format!("config.providers=file\nconfig.providers.file.class={FILE_PROVIDER}");
    for loaded in from_each_source(&declared, "delegation.token.secret.key", "${file:/secrets:odd}") {
        assert_eq!(secret(loaded), "a${b:c}");
    }
    let file = "delegation.token.secret.key=${my-file:/secrets:plain}";
    let class = format!("MILLSTREAM_CONFIG_PROVIDERS_MY_FILE_CLASS={FILE_PROVIDER}");
    assert_eq!(secret(load(file, &["MILLSTREAM_CONFIG_PROVIDERS=my-file", &class], &[])), "geheim");
    assert_eq!(secret(load(file, &[], &["delegation.token.secret.key=a$b{c}"])), "a$b{c}");
    let allowed = format!("{declared}\nconfig.providers.file.param.allowed.paths=/run,");
    assert!(output(load(&allowed, &[], &["broker.rack=${file:/secrets:plain}"])).contains("allowed paths"));
}

#[test]
fn no_secret_is_in_a_message() {
    let provider = format!("config.providers=file\nconfig.providers.file.class={FILE_PROVIDER}");
    for loaded in [
        load("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIgeheim+/\ngeheim==\n-----END", &[], &[]),
        load("ssl.key.password=\n  geheim.wort\ngeheim wort", &[], &[]),
        load("num.partitions=1\\\nssl.key.password=geheim", &[], &[]),
        load("listeners=PLAINTEXT://:1,\\\nssl.key.password=geheim", &[], &[]),
        load(&provider, &[], &["num.partitions=${file:/secrets:plain}"]),
        load(&provider, &[], &["log.roll.ms=1${file:/secrets:plain}"]),
        load("", &["MILLSTREAM_NUM_PARTITIONS=1 MILLSTREAM_SSL_KEY_PASSWORD=geheim"], &[]),
        load("", &[IMAGE, "KAFKA_SSL_KEY_CREDENTIALS=geheim"], &[]),
        load("ssl.keystore.location=-----BEGIN PRIVATE KEY-----geheim", &[], &[]),
        load("", &[], &["geheim"]),
        load("", &[], &["my.key=geheim"]),
        load("", &[], &["ssl.key.password:geheim=="]),
    ] {
        let output = output(loaded);
        assert!(!output.is_empty() && !output.contains("geheim"), "{output}");
    }
}

#[test]
fn offline_configuration_reads_neither_providers_nor_the_jaas_file() {
    let offline = CommandLine { is_offline: true, ..CommandLine::default() };
    let plain = format!(
        "{SASL}sasl.enabled.mechanisms=PLAIN\nconfig.providers=file\nconfig.providers.file.class={FILE_PROVIDER}"
    );
    load_with(&plain, &["KAFKA_OPTS=-Djava.security.auth.login.config=/missing"], &offline).unwrap();
    let provided =
        format!("{plain}\nsasl.jaas.config=${{file:/missing:a}}\nlog.roll.hours=${{file:/missing:b}}");
    assert_eq!(
        load_with(&provided, &[], &offline).unwrap().unresolved,
        ["sasl.jaas.config", "log.roll.hours"]
    );
    let tiered = "remote.log.storage.system.enable=true\nrsm.config.storage.root=/tier";
    load_with(&format!("{provided}\n{tiered}\ntier_backup_key=${{file:/missing:d}}"), &[], &offline).unwrap();
    let needed = format!("{provided}\nlisteners=SAFE://0.0.0.0:1\nadvertised.listeners=${{file:/missing:c}}");
    assert!(output(load_with(&needed, &[], &offline)).ends_with("pass the value with --set"));
}
