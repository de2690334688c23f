use crate::{CommandLine, Config, Sources};

const SINGLE_NODE: &str = include_str!("single_node.properties");
const BROKER_ALONE: &str = include_str!("broker_alone.properties");
const ZOOKEEPER: &str = include_str!("zookeeper.properties");

fn load(content: &[u8], set: &[&str]) -> Result<Config, String> {
    let settings = set.iter().map(|it| (*it).to_owned()).collect();
    let command_line = CommandLine { settings, ..CommandLine::default() };
    let sources = Sources {
        file: (!content.is_empty()).then_some(("server.properties", content)),
        environment: Vec::new(),
        command_line: &command_line,
        cpus: 2,
        host_name: "here",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    Config::load(&sources).map_err(|error| error.to_string())
}

fn accepted(text: &str) -> Config {
    load(text.as_bytes(), &[]).unwrap()
}

fn rejected(text: &str) -> String {
    load(text.as_bytes(), &[]).map(|config| config.warnings).unwrap_err()
}

#[test]
fn single_node_file_is_accepted_unchanged() {
    let config = accepted(SINGLE_NODE);
    assert_eq!((config.node_id, config.log_dirs.clone()), (1, vec!["/tmp/kraft-combined-logs".into()]));
    assert_eq!(config.listeners.iter().map(|it| it.is_controller).collect::<Vec<_>>(), [false, true]);
    assert_eq!((config.listeners[0].port, &*config.listeners[0].advertised_host), (9092, "localhost"));
    assert_eq!(config.warnings, [""; 0]);
    assert!(config.may_be_single_node() && config.growth_obstacle.is_none());
    let threads = "server.properties: these settings have no effect because the broker runs one thread per \
                   core and has no thread pools or request queue: \
                   num.network.threads, num.io.threads, num.recovery.threads.per.data.dir";
    assert!(config.notes.iter().any(|note| note == threads), "{:?}", config.notes);
}

#[test]
fn file_is_read_however_it_was_saved() {
    let facts =
        |config: Config| format!("{:?} {:?} {:?}", config.listeners, config.values.statics(), config.notes);
    let expected = facts(accepted(SINGLE_NODE));
    let windows = format!("\u{feff}{}", SINGLE_NODE.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let colons = SINGLE_NODE.replace('=', " : ").replace("\n#", "\n \t!");
    let broken = SINGLE_NODE.replace(",CONTROLLER", ",\\\n    CONTROLLER");
    for content in [windows.as_bytes(), &utf16, colons.as_bytes(), broken.as_bytes()] {
        assert_eq!(
            load(content, &[]).map(facts).as_ref(),
            Ok(&expected),
            "{}",
            String::from_utf8_lossy(content)
        );
    }
}

#[test]
fn protective_settings_are_not_ignored() {
    for (line, off) in [
        ("create.topic.policy.class.name=com.example.Policy", "create.topic.policy.class.name="),
        ("client.quota.callback.class=com.example.Quotas", "client.quota.callback.class="),
    ] {
        let rejected = rejected(line);
        assert!(
            rejected.starts_with("server.properties:1:1: ")
                && rejected.ends_with(&format!("pass `--set {off}`")),
            "{rejected}"
        );
        load(line.as_bytes(), &[off]).unwrap();
    }
    assert!(rejected("authorizer.class.name=com.example.Rules").contains("plug-in"));
    let standard = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:admin";
    let config = accepted(&format!("{standard}\nallow.everyone.if.no.acl.found=true"));
    assert!(config.authorizer.unwrap().allow_everyone_if_no_acl_found);
    let listeners = "listeners=PLAINTEXT://:9092,SSL://:9093\nadvertised.listeners=PLAINTEXT://a:1,SSL://a:2";
    let config = accepted(&format!("ssl.keystore.location=/k\n{listeners}"));
    assert_eq!((config.listeners.len(), config.warnings.len()), (2, 0));
    let config = accepted(&format!("ssl.truststore.location=/k\n{listeners}"));
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.warnings, ["listener SSL is not opened: it has no key: set `ssl.keystore.location`"]);
    let config = accepted(
        "listeners=PLAINTEXT://:9092,SASL_PLAINTEXT://:9093\nadvertised.listeners=PLAINTEXT://a:1,SASL_PLAINTEXT://a:2",
    );
    assert_eq!((config.listeners.len(), config.sasl.len(), config.warnings.len()), (1, 0, 1));
    assert!(
        config.warnings[0].starts_with("listener SASL_PLAINTEXT is not opened: GSSAPI"),
        "{:?}",
        config.warnings
    );
    assert!(
        rejected("listeners=SASL_PLAINTEXT://:9093")
            .starts_with("server.properties:1:11: listener SASL_PLAINTEXT: GSSAPI")
    );
    assert!(rejected("listeners=SSL://:9093").ends_with("it has no key: set `ssl.keystore.location`"));
}

#[test]
fn broker_only_file_is_accepted_and_zookeeper_file_rejected() {
    let config = accepted(BROKER_ALONE);
    assert_eq!(config.membership.unwrap().controllers[0].to_string(), "localhost:9093");
    assert_eq!(config.warnings, [""; 0]);
    let error = rejected(ZOOKEEPER);
    assert!(error.starts_with("server.properties:6:1: ") && error.contains("KRaft"), "{error}");
    let config = load(ZOOKEEPER.as_bytes(), &["process.roles=broker,controller"]).unwrap();
    assert_eq!(config.node_id, 3, "broker.id is used if node.id is not set");
}

#[test]
fn unsupported_settings_are_ignored_with_a_warning() {
    let config = accepted(
        "log.dir.failure.timeout.ms=16777216\nconfluent.support.metrics.enable=true\nnum.partitons=3\nport=1\n\
         default.replication.factor=3\noffsets.topic.replication.factor=3\nlog.dirs = /a , /b\nhttp_listen=127.0.0.1:1",
    );
    assert_eq!(
        config.warnings,
        [
            "`default.replication.factor` is 3, but this is a single node: topics that use it are refused",
            "`offsets.topic.replication.factor` is 3, but this is a single node: topics that use it are refused",
            "server.properties: not supported yet, ignored: log.dir.failure.timeout.ms",
            "server.properties: unknown settings, ignored: confluent.support.metrics.enable, num.partitons (did \
             you mean `num.partitions`?), port (replaced by `listeners`)",
        ]
    );
    assert_eq!((config.log_dirs.len(), config.offsets_topic.replication_factor), (2, 3));
    assert!(config.http.is_some());
    assert!(rejected("num.partitions=many").starts_with("server.properties:1:16: Invalid value many"));
    assert!(
        rejected("log.dirs=\"/a\"")
            .starts_with("server.properties:1:10: quotation marks are part of the value")
    );
    assert!(rejected("log4j.rootLogger=INFO, stdout").contains("is it the right one?"));
    assert!(rejected("# nothing\n").ends_with("it has no settings"));
    accepted("log.dirs=/a\ndata.log.dir=/b");
    let config = accepted("log.dirs=/gr\u{f6}\u{df}e");
    assert!(config.warnings[0].contains("but Apache Kafka reads /gr\u{c3}\u{b6}"), "{:?}", config.warnings);
    assert_eq!(
        accepted("log.dirs=/gr\\u00f6\\u00dfe").log_dirs,
        ["/gr\u{f6}\u{df}e".into()] as [std::path::PathBuf; 1]
    );
    assert_eq!(load(b"log.dirs=/gr\xf6\xdfe", &[]).unwrap().warnings, [""; 0]);
}
