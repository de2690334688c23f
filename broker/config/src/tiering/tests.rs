use super::*;
use crate::{CommandLine, describe, disclosure};

const MEMBER: &str = "process.roles=broker node.id=2 controller.quorum.bootstrap.servers=c:9093";
const S3: &str = "rsm.config.storage.s3.bucket.name=b rsm.config.storage.s3.endpoint.url=http://127.0.0.1:1";

/// Loads a file of Kafka's that enables tiering and has the space-separated `settings`.
fn load(settings: &str, environment: &[(&str, &str)]) -> Result<Config, String> {
    let file =
        format!("{REMOTE_LOG_STORAGE_SYSTEM_ENABLE}=true log.dirs=/data/ {settings}").replace(' ', "\n");
    let sources = Sources {
        file: Some(("server.properties", file.as_bytes())),
        environment: environment.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect(),
        command_line: &CommandLine::default(),
        cpus: 2,
        host_name: "here",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    Config::load(&sources).map_err(|error| error.to_string())
}

fn tiering_of(settings: &str) -> TieringConfig {
    load(settings, &[]).unwrap().tiering.unwrap()
}

#[test]
fn the_default_store_is_only_for_a_single_node_outside_a_container() {
    assert_eq!(tiering_of("").store.location.to_string(), "/data-tier");
    assert!(load(MEMBER, &[]).unwrap_err().contains("all brokers share"));
    assert!(load("", &[("MILLSTREAM_IN_IMAGE", "true")]).unwrap_err().contains("on a volume"));
}

#[test]
fn what_could_lose_or_expose_records_is_refused_unless_tiering_is_off() {
    for (settings, part) in [
        ("remote.log.storage.manager.class.name=com.example.Store", AIVEN_CLASS),
        ("remote.log.metadata.manager.class.name=com.example.Index", "TopicBased"),
        ("remote.log.storage.manager.impl.prefix=other.", "where or how"),
        ("rsm.config.storage.s3.endpoint=http://127.0.0.1:1", "mean `rsm.config.storage.s3.endpoint.url`"),
        ("rsm.config.encryption.enabled=true", "server.properties:3:"),
        ("rsm.config.storage.root=/data/tier", "apart from"),
        ("log.retention.ms=5 log.local.retention.ms=6", "more than retention.ms"),
        ("log.dirs=data rsm.config.storage.root=./data/tier", "apart from"),
        ("rsm.config.chunk.size=", "Not a number"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor=-1", "at least 1"),
        ("rsm.config.storage.aws.secret.access.key=${env:KEY}", "no provider resolves"),
        ("remote.log.storage.manager.class.name='a.B'", "quotation marks"),
        (S3, "no default credentials"),
    ] {
        let error = load(settings, &[]).unwrap_err();
        assert!(error.contains(part), "{settings}: {error}");
        let off = load(settings, &[("MILLSTREAM_REMOTE_LOG_STORAGE_SYSTEM_ENABLE", "false")]).unwrap();
        assert!(off.tiering.is_none());
    }
}

#[test]
fn a_misspelled_variable_for_the_store_is_refused() {
    let error = load("", &[("MILLSTREAM_RSM_CONFIG_STORAGE_S3_ENDPOINT", "http://127.0.0.1:1")]).unwrap_err();
    assert!(error.contains("mean `rsm.config.storage.s3.endpoint.url`"), "{error}");
}

#[test]
fn the_size_of_a_disk_cache_is_not_taken_from_memory() {
    let size = "rsm.config.fetch.chunk.cache.size=16GiB";
    let disk = "rsm.config.fetch.chunk.cache.class=io.aiven.kafka.tieredstorage.fetch.cache.DiskChunkCache \
                rsm.config.fetch.chunk.cache.path=/cache";
    assert_eq!(tiering_of(size).chunk_cache_bytes, 16 << 30);
    assert_eq!(tiering_of(&format!("{size} {disk}")).chunk_cache_bytes, tiering_of("").chunk_cache_bytes);
    let retention = Some(Duration::from_secs(600));
    let expected = DiskCacheConfig { path: "/cache".into(), bytes: 16 << 30, retention };
    assert_eq!(tiering_of(&format!("{size} {disk}")).store.disk_cache, Some(expected));
}

#[test]
fn access_keys_are_never_shown() {
    let settings = format!("{S3} rsm.config.storage.aws.access.key.id=hidden-id");
    let secret = ("MILLSTREAM_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY", "hidden-secret");
    let config = load(&settings, &[secret]).unwrap();
    let joined = load(&format!("{S3}\\ rsm.config.storage.aws.secret.access.key=hidden-secret"), &[]);
    let shown =
        (describe::offline(&config), disclosure::settings(&config), &config.tiering, joined.unwrap_err());
    assert!(!format!("{shown:?}").contains("hidden-"));
}

#[test]
fn the_backup_key_is_checked_and_never_shown() {
    let with_key =
        |key: &str| load(&format!("{RSM_CONFIG_STORAGE_ROOT}=/tier"), &[("MILLSTREAM_TIER_BACKUP_KEY", key)]);
    let error = with_key("hidden").unwrap_err();
    assert!(error.contains("32 bytes in Base64") && !error.contains("hidden"), "{error}");
    let config = with_key(&format!("{}A=", "geheim".repeat(7))).unwrap();
    assert!(config.tiering.as_ref().unwrap().backup_key.is_some());
    let shown = (describe::offline(&config), disclosure::settings(&config), &config.tiering);
    assert!(!format!("{shown:?}").contains("geheim"));
}

#[test]
fn the_metadata_topic_is_replicated_like_the_offsets_topic() {
    let factor = |settings: &str, brokers| {
        let config = load(&format!("{RSM_CONFIG_STORAGE_ROOT}=/tier {settings}"), &[]).unwrap();
        config.remote_metadata_topic(brokers).replication_factor
    };
    let five = "rlmm.config.remote.log.metadata.topic.replication.factor=5";
    assert_eq!([factor("", 1), factor(five, 1), factor("", 2), factor("", 9)], [1, 5, 2, 3]);
    assert_eq!([factor(MEMBER, 1), factor(&format!("{MEMBER} {five}"), 1)], [3, 5]);
}

#[test]
fn the_lower_copy_rate_applies() {
    let rate = |settings| load(settings, &[]).unwrap().dynamic.tiering.copy_bytes_per_second;
    let both =
        "remote.log.manager.copy.max.bytes.per.second=9 rsm.config.upload.rate.limit.bytes.per.second=7";
    assert_eq!([rate(""), rate(both)], [None, Some(7)]);
}
