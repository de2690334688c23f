//! Third-party clients on a SASL listener.

use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use test_broker::server::Server;
use test_support::test_dir::TestDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const SETTINGS: &str = "
listeners = 'PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0'
cores = 2
sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'
listener.name.sasl_plaintext.plain.sasl.jaas.config = \
    'org.apache.kafka.common.security.plain.PlainLoginModule required user_carol=\"c\";'
";

#[test]
fn clients_authenticate_with_each_mechanism() {
    let broker = Server::with_config(&TestDir::new("sasl"), SETTINGS);
    broker.stdout_of(&["user", "add", "alice"], "pass=word,");
    let address = broker.listening()[1].to_string();
    let client = |password: &str| -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &address).set("security.protocol", "sasl_plaintext");
        config.set("sasl.mechanism", "PLAIN").set("sasl.username", "carol").set("sasl.password", password);
        config.create().expect("librdkafka accepts these settings")
    };
    let brokers = client("c").fetch_metadata(None, TIMEOUT).expect("carol authenticates").brokers().len();
    assert_eq!(brokers, 1);
    assert!(client("x").fetch_metadata(None, Duration::from_secs(2)).is_err());

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let can_authenticate = |config: fn(Credentials) -> SaslConfig, password: &str, timeout: Duration| {
        let config = config(Credentials::new("alice".to_owned(), password.to_owned()));
        let connecting = ClientBuilder::new(vec![address.clone()]).sasl_config(config).build();
        let connecting = async { tokio::time::timeout(timeout, connecting).await };
        matches!(runtime.block_on(connecting), Ok(Ok(_)))
    };
    for config in [SaslConfig::ScramSha256, SaslConfig::ScramSha512] {
        assert!(can_authenticate(config, "pass=word,", TIMEOUT));
        assert!(!can_authenticate(config, "password", Duration::from_secs(5)));
    }
}
