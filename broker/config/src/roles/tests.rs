use super::OtherControllers;
use crate::{CommandLine, Config, Sources};

fn try_load(properties: &str) -> Result<Config, String> {
    let text = properties.replace(' ', "\n");
    let sources = Sources {
        file: Some(("node.properties", text.as_bytes())),
        environment: Vec::new(),
        command_line: &CommandLine::default(),
        cpus: 8,
        host_name: "here",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    Config::load(&sources).map_err(|error| error.to_string())
}

/// `properties` are separated by spaces.
fn load(properties: &str) -> Config {
    try_load(properties).unwrap_or_else(|error| panic!("{properties}: {error}"))
}

fn controller_endpoints(config: &Config) -> Vec<String> {
    let controllers = config.listeners.iter().filter(|it| it.is_controller);
    controllers.map(|it| format!("{}:{}", it.advertised_host, it.advertised_port)).collect()
}

const BOTH: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093";
const VOTERS: &str = "node.id=2 controller.quorum.voters=1@a:9093,2@b:19093,3@c:9093";
const SASL_CLIENTS: &str = "sasl.enabled.mechanisms=SCRAM-SHA-256 inter.broker.listener.name=IN \
    listener.security.protocol.map=IN:SASL_PLAINTEXT,OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT";

#[test]
fn combined_node_of_a_quorum_has_kafkas_defaults() {
    let config = load(&format!("{VOTERS} {BOTH} default.replication.factor=3"));
    assert!(!config.may_be_single_node() && config.membership.is_some() && config.warnings.is_empty());
    assert_eq!(controller_endpoints(&config), ["b:19093"], "the static voter's address is advertised");
    assert_eq!(config.quorum.bootstrap.len(), 3);
    assert_eq!(
        (config.offsets_topic.replication_factor, config.transactions_topic.replication_factor),
        (3, 3)
    );
    assert_eq!((config.controller_settings().default_replication_factor, config.cores.len()), (Some(3), 8));
}

#[test]
fn controller_only_node_is_small_and_serves_no_clients() {
    let stock = "process.roles=controller node.id=1 controller.quorum.bootstrap.servers=localhost:9093 \
                 listeners=CONTROLLER://:9093 advertised.listeners=CONTROLLER://localhost:9093 \
                 controller.listener.names=CONTROLLER";
    let config = load(stock);
    assert_eq!((config.listeners.len(), &config.other_controllers), (1, &OtherControllers::None));
    assert!(!config.has_broker_role() && !config.may_be_single_node() && config.membership.is_none());
    assert_eq!((config.cores.len(), config.tail_cache_bytes(0)), (1, Some(4 << 20)));
    assert!(config.commit_log_limits(0).is_none());
    assert_eq!(load(&format!("{stock} cores=2")).cores.len(), 2);
}

#[test]
fn mistakes_of_controllers_get_one_error() {
    let only = "process.roles=controller node.id=1";
    for (properties, message) in [
        (format!("{BOTH} controller.quorum.voters=1@a:1,2@b:1"), "needs an explicit `node.id`"),
        (format!("{BOTH} node.id=4 controller.quorum.voters=1@a:1,2@b:1"), "is not among the voters"),
        (format!("{BOTH} node.id=1 controller.quorum.voters=1@a:1,1@b:1"), "the voter 1 is listed twice"),
        (format!("{BOTH} node.id=1 controller.quorum.voters=1@a:1,2@b"), "`2@b` is not a voter"),
        (format!("{BOTH} node.id=1 controller.quorum.bootstrap.servers=a:1,b"), "`b` is not the address"),
        (VOTERS.to_owned(), "add CONTROLLER://HOST:PORT to `listeners`"),
        (format!("{VOTERS} {BOTH} controller.listener.names=CONTROLLER,MORE"), "add MORE://HOST:PORT"),
        (format!("{VOTERS} {BOTH} open_controller_listener=off"), "needs its listener"),
        (
            format!("{VOTERS} {BOTH} inter.broker.listener.name=CONTROLLER"),
            "listener CONTROLLER is not defined",
        ),
        (format!("{VOTERS} {BOTH} advertised.listeners=CONTROLLER://0.0.0.0:1"), "cannot connect to 0.0.0.0"),
        (
            format!("{VOTERS} {BOTH} listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"),
            "no key",
        ),
        (
            format!(
                "{VOTERS} {BOTH} listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT \
                 listener.name.controller.ssl.client.auth=required"
            ),
            "would not be enforced",
        ),
        (format!("{only} listeners=CONTROLLER://:1"), "needs the addresses of its quorum"),
        (format!("{only} controller.quorum.voters=1@a:1 {BOTH}"), "serves no clients"),
    ] {
        let error = try_load(&properties).unwrap_err();
        assert!(error.contains(message) && error.lines().count() == 1, "{properties}: {error}");
    }
}

#[test]
fn single_node_opens_its_controller_listener_only_if_that_grants_no_access() {
    let exposed = Some("it would admit connections that no client listener admits");
    let advertised = "advertised.listeners=PLAINTEXT://a:1,CONTROLLER://a:2";
    for (properties, obstacle) in [
        (BOTH.to_owned(), None),
        ("listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://localhost:2".to_owned(), None),
        ("listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://:2".to_owned(), exposed),
        ("listeners=PLAINTEXT://10.0.0.1:1,CONTROLLER://:2".to_owned(), exposed),
        (format!("{advertised} listeners=PLAINTEXT://0.0.0.0:1,CONTROLLER://:2"), exposed),
        (format!("{advertised} listeners=PLAINTEXT://0.0.0.0:1,CONTROLLER://0.0.0.0:2"), None),
        ("listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://:2 open_controller_listener=on".to_owned(), None),
        (format!("{SASL_CLIENTS} listeners=IN://:1,CONTROLLER://127.0.0.1:2"), exposed),
        (format!("{SASL_CLIENTS} listeners=IN://:1,OPEN://127.0.0.1:3,CONTROLLER://:2"), exposed),
        (format!("{SASL_CLIENTS} listeners=IN://:1,OPEN://127.0.0.1:3,CONTROLLER://127.0.0.1:2"), None),
        (format!("{BOTH} open_controller_listener=off"), Some("is off")),
        (format!("{BOTH} http_listen=127.0.0.1:9093"), Some("has the same port")),
        (format!("{BOTH} inter.broker.listener.name=OTHER"), Some("listener OTHER is not defined")),
        (format!("{BOTH} controller.quorum.voters=1@localhost"), Some("is not a voter")),
    ] {
        let config = load(&properties);
        let is_open = obstacle.is_none();
        assert_eq!(controller_endpoints(&config).len(), usize::from(is_open), "{properties}");
        assert_eq!(config.membership.is_some(), is_open, "{properties}");
        let note = config.notes.iter().find(|it| it.starts_with("listener CONTROLLER is not opened"));
        assert_eq!(note.is_some_and(|it| it.contains(obstacle.unwrap())), !is_open, "{properties}: {note:?}");
    }
    let without = load("node.id=1");
    assert!(without.notes.is_empty() && without.growth_obstacle.is_some());
}

#[test]
fn single_node_keeps_a_controller_listener_closed_that_takes_other_credentials() {
    let own_store = |listener| format!("listener.name.{listener}.ssl.truststore.location=/{listener}.pem");
    for (client, controller, more, is_open) in [
        ("SSL", "SSL", String::new(), true),
        ("SASL_SSL", "SASL_SSL", String::new(), true),
        ("SASL_SSL", "SSL", String::new(), false),
        ("SSL", "SASL_SSL", String::new(), false),
        ("SASL_SSL", "SASL_SSL", "listener.name.in.ssl.client.auth=required".to_owned(), false),
        ("SASL_SSL", "SASL_SSL", "listener.name.in.sasl.enabled.mechanisms=SCRAM-SHA-512".to_owned(), false),
        ("SSL", "SSL", own_store("in"), false),
        ("SSL", "SSL", format!("{} {}", own_store("in"), own_store("controller")), true),
    ] {
        let properties = format!(
            "listeners=IN://:1,CONTROLLER://:2 inter.broker.listener.name=IN ssl.client.auth=required \
             listener.security.protocol.map=IN:{client},CONTROLLER:{controller} ssl.keystore.location=/k.pem \
             ssl.truststore.location=/ca.pem sasl.enabled.mechanisms=SCRAM-SHA-256 {more}"
        );
        let obstacle = load(&properties).growth_obstacle;
        assert_eq!(obstacle.is_none(), is_open, "{properties}: {obstacle:?}");
    }
}

#[test]
fn controllers_without_client_certificates_are_anonymous() {
    let properties = format!(
        "{VOTERS} {BOTH} listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL \
         ssl.keystore.location=/k.pem ssl.truststore.location=/ca.pem super.users=User:CN=node \
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    );
    assert!(try_load(&properties).unwrap_err().contains("or add User:ANONYMOUS"));
    load(&format!("{properties} ssl.client.auth=required"));
}

#[test]
fn node_recognizes_its_own_address_among_the_bootstrap_servers() {
    let (alone, joins) = (OtherControllers::None, OtherControllers::Some);
    let unresolved = |host: &str, bind_host: &str| OtherControllers::Unresolved {
        host: host.into(),
        bind_host: bind_host.into(),
    };
    let loopback = "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093";
    let advertised = format!("{BOTH} advertised.listeners=PLAINTEXT://kafka:9092");
    for (properties, servers, expected) in [
        (BOTH, "", &alone),
        (BOTH, "localhost:9093", &alone),
        (BOTH, "here:9093", &alone),
        (BOTH, "localhost:9193", &joins),
        (BOTH, "localhost:9093,other:9093", &joins),
        (BOTH, "other:9093", &unresolved("other", "")),
        (&format!("{BOTH} controller.quorum.auto.join.enable=true"), "other:9093", &joins),
        (&advertised, "kafka:9093", &alone),
        (&format!("{advertised},CONTROLLER://kafka:29093"), "kafka:29093", &alone),
        (&format!("{advertised},CONTROLLER://kafka:29093"), "kafka:9093", &unresolved("kafka", "")),
        (loopback, "localhost:9093", &alone),
        (loopback, "127.0.0.2:9093", &unresolved("127.0.0.2", "127.0.0.1")),
        ("listeners=PLAINTEXT://:9092", "localhost:9093", &alone),
        ("controller.quorum.voters=1@anywhere:1", "", &alone),
    ] {
        let config = load(&format!("node.id=1 {properties} controller.quorum.bootstrap.servers={servers}"));
        assert_eq!(&config.other_controllers, expected, "{properties} {servers}");
    }
}

#[test]
fn grown_node_replicates_the_internal_topics_that_it_creates() {
    let factor = |properties: &str, brokers| {
        load(properties).replication_factor_in_cluster("__consumer_offsets", brokers)
    };
    assert_eq!([1, 2, 5].map(|brokers| factor(BOTH, brokers)), [Some(1), Some(2), Some(3)]);
    assert_eq!(factor("offsets.topic.replication.factor=1", 3), Some(1));
    assert_eq!(factor(&format!("{VOTERS} {BOTH}"), 1), Some(3));
    assert_eq!(load(BOTH).replication_factor_in_cluster("orders", 3), None);
}
