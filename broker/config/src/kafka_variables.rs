//! `KAFKA_` variables, which configure the container image as they do Apache Kafka's image. Each is
//! equivalent to a line of a properties file. Bitnami's `KAFKA_CFG_` prefix is also supported.

use std::path::Path;

use security::properties;

use super::bitnami::{self, BITNAMI_PREFIX};
use super::file::Entry;
use super::providers::ExternalSources;
use super::values::{self, MECHANISMS, Origin, Problem};
use super::variables::IN_IMAGE;

/// Where Apache Kafka's and Bitnami's images look for a mounted configuration file.
pub const MOUNTED_FILES: &[&str] = &[
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/bitnami/kafka/config/server.properties",
];
/// Where volumes are mounted for the default data directories of Apache Kafka's, Confluent's and Bitnami's
/// images.
const VOLUMES: &[&str] = &[
    "/tmp/kafka-logs",
    "/tmp/kraft-combined-logs",
    "/var/lib/kafka",
    "/var/lib/kafka/data",
    "/bitnami",
    "/bitnami/kafka",
    "/bitnami/kafka/data",
];
const SECRETS: &str = "/etc/kafka/secrets";
const PREFIX: &str = "KAFKA_";

/// Variables for the JVM and its logging, which are not broker settings. The JAAS file in `KAFKA_OPTS` is
/// read with the SASL settings.
const JVM_VARIABLES: &[&str] = &[
    "KAFKA_VERSION",
    "KAFKA_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_PORT",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
];
const CLUSTER_IDS: &[&str] = &["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
/// Variables that name a store in [`SECRETS`], and the setting that gets its path.
const STORES: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];
/// Variables that name a file in [`SECRETS`], and the setting that gets its content.
const CREDENTIALS: &[(&str, &str)] = &[
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// Whether `KAFKA_` variables are read, which is only the case in the container image.
pub fn are_read(environment: &[(String, String)]) -> bool {
    environment.iter().any(|(name, text)| name == IN_IMAGE && text.trim().eq_ignore_ascii_case("true"))
}

/// Returns the warning for variables that are set outside the image. It omits the values, which may be
/// secrets.
pub(crate) fn not_read(environment: &[(String, String)]) -> Option<String> {
    let names: Vec<&str> = settings(environment).into_iter().map(|(name, _)| name.as_str()).collect();
    names.iter().any(|name| name.starts_with(PREFIX)).then(|| {
        let names = names.join(", ");
        format!("variables that are not read outside the container image: {names}; use MILLSTREAM_ variables")
    })
}

/// Returns a warning if the image uses its default data directory while a volume is mounted at another
/// image's default. The data would not outlive the container.
pub(crate) fn unused_volume(external: &ExternalSources<'_>, in_use: &str) -> Option<String> {
    if !are_read(external.environment) {
        return None;
    }
    let mounts = (external.read)(Path::new("/proc/self/mounts")).ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let volume = volumes(&mounts).find(|it| !Path::new(in_use).starts_with(it))?;
    Some(format!("data is not stored on the volume at {volume}: set KAFKA_LOG_DIRS to a directory on it"))
}

/// Returns the mount points in the text of `/proc/self/mounts` that are meant for another image's data.
pub fn volumes(mounts: &str) -> impl Iterator<Item = &str> {
    mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|it| VOLUMES.contains(it))
}

/// Converts the variables to entries. If two set the same setting, the later one wins.
pub(crate) fn entries(external: &ExternalSources<'_>, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let (mut entries, mut from_files) = (Vec::new(), Vec::new());
    for (variable, text) in settings(external.environment).into_iter().filter(|it| !bitnami::reads(&it.0)) {
        let origin = Origin::KafkaVariable(variable.clone());
        let entry = |name: &str, text: String| Entry::at(origin.clone(), name, text);
        let mut fail = |message: String| problems.push(Problem { origin: origin.clone(), message });
        let lookup = |table: &[(&str, &'static str)]| table.iter().find(|it| it.0 == variable).map(|it| it.1);
        let path = format!("{SECRETS}/{text}");
        if CLUSTER_IDS.contains(&variable.as_str()) {
            entries.extend((!text.is_empty()).then(|| entry("cluster_id", text.clone())));
        } else if let Some(name) = client_auth_setting(variable) {
            entries.extend((!text.is_empty()).then(|| entry(&name, text.clone())));
        } else if variable == "KAFKA_LISTENERS" && text.is_empty() {
            // Kafka: an empty value is treated as unset.
        } else if let Some(name) = lookup(STORES) {
            from_files.extend((!text.is_empty()).then(|| entry(name, path)));
        } else if lookup(CREDENTIALS).is_some() && external.is_offline {
            // The file is on another machine.
        } else if let Some(name) = lookup(CREDENTIALS) {
            match external.read_text(Path::new(&path)) {
                Ok(password) => from_files.push(entry(name, password)),
                Err(_) if text.is_empty() => {}
                // Do not print the file name, because some users put the password itself in this variable.
                Err(why) => fail(format!("failed to read the file that it names in {SECRETS}: {why}")),
            }
        } else {
            match properties::value(text) {
                Some(text) => entries.push(entry(&setting_name(variable), text)),
                None => fail(properties::BAD_ESCAPE.to_owned()),
            }
        }
    }
    entries.extend(from_files);
    entries
}

/// Kafka: without `listeners`, the image listens on all interfaces at the advertised ports.
pub(crate) fn listeners_for(advertised: &[String]) -> String {
    let on_every_address = |text: &String| match (text.split_once("://"), text.rsplit_once(':')) {
        (Some((name, _)), Some((_, port))) => format!("{name}://0.0.0.0:{port}"),
        _ => text.clone(),
    };
    advertised.iter().map(on_every_address).collect::<Vec<_>>().join(",")
}

/// Returns the variables that are settings, in a deterministic order with `KAFKA_CFG_` variables last.
fn settings(environment: &[(String, String)]) -> Vec<&(String, String)> {
    let is_setting = |name: &str| {
        CLUSTER_IDS.contains(&name) || name.starts_with(PREFIX) && !JVM_VARIABLES.contains(&name)
    };
    let mut found: Vec<_> = environment.iter().filter(|(name, _)| is_setting(name)).collect();
    found.sort_by_key(|(name, _)| (name.starts_with(BITNAMI_PREFIX), name.clone()));
    found
}

/// Bitnami's `KAFKA_TLS_CLIENT_AUTH`, and `KAFKA_TLS_NAME_CLIENT_AUTH` for the listener `NAME`.
fn client_auth_setting(variable: &str) -> Option<String> {
    match variable.strip_prefix("KAFKA_TLS_")? {
        "CLIENT_AUTH" => Some("ssl.client.auth".to_owned()),
        key => {
            let listener = key.strip_suffix("_CLIENT_AUTH")?.to_lowercase();
            Some(format!("listener.name.{listener}.ssl.client.auth"))
        }
    }
}

/// Kafka: `_` is a dot, `__` an underscore and `___` a dash.
fn setting_name(variable: &str) -> String {
    let key = variable.strip_prefix(BITNAMI_PREFIX).or_else(|| variable.strip_prefix(PREFIX));
    let name =
        key.unwrap_or(variable).to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    with_protocol_as_listener(&name).filter(|_| variable.starts_with(BITNAMI_PREFIX)).unwrap_or(name)
}

/// Bitnami's image takes `SASL_SSL` and `SASL_PLAINTEXT` as listener names without a doubled underscore.
/// Returns `None` for a setting of a listener that is named `SASL`.
fn with_protocol_as_listener(name: &str) -> Option<String> {
    let (transport, setting) = name.strip_prefix("listener.name.sasl.")?.split_once('.')?;
    let is_setting = values::is_per_listener(setting) || MECHANISMS.iter().any(|it| setting.starts_with(it));
    (is_setting && ["ssl", "plaintext"].contains(&transport))
        .then(|| format!("listener.name.sasl_{transport}.{setting}"))
}
