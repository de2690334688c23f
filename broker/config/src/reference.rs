//! Generates `docs/reference/configuration.md` from the settings tables.

use std::fmt::Write;

use cluster::group_settings::GROUP_SETTINGS;
use settings::live_settings;
use settings::setting::{Setting, SupportLevel};
use settings::topic_settings::TOPIC_SETTINGS;

use super::broker_settings::{self, AREAS, BrokerSetting, SINGLE_NODE};
use super::own_settings::{OWN_SETTINGS, OwnSetting, PLUGIN_SETTINGS};
use super::presentation::{humanized, valid_values};
use super::variables::to_variable_form;

const INTRODUCTION: &str = r#"# Configuration

<!-- Generated from the tables in broker/settings by `UPDATE_DOCS=1 cargo test -p config`. -->

The configuration is one [TOML](https://toml.io) file. Every setting that Kafka also has uses Kafka's name:

```toml
node.id = 1
listeners = "PLAINTEXT://0.0.0.0:9092"
advertised.listeners = "PLAINTEXT://broker-1.example.com:9092"
log.dirs = ["/var/lib/millstream/a", "/var/lib/millstream/b"]
log.roll.ms = "1d"
log.segment.bytes = "256 MiB"

reactor = "ring"
pinning = "on"
memory_bytes = "8 GiB"

[[core]]
cpu = 2

[[core]]
cpu = 3
```

An Apache Kafka `server.properties` file works too, with [a few exceptions](#from-apache-kafka).

- **Layers.** Defaults (and `--default name=value`), then the file, then the environment, then the command line
  (`--override name=value`, then `--set name=value`). Later layers take precedence.
- **Environment.** A setting's variable is `MILLSTREAM_` plus its name in upper case, with underscores for dots and dashes:
  `MILLSTREAM_LOG_SEGMENT_BYTES` is `log.segment.bytes`, and `MILLSTREAM_LISTENER_NAME_SASL_SSL_SCRAM_SHA_512_SASL_JAAS_CONFIG` is
  `listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config`. `MILLSTREAM_CORE_2_CPU` is `cpu` in the third `[[core]]` table.
  `KAFKA_` variables are read only in [the container image](../operate/containers.md); elsewhere a warning lists them.
- **Units.** A size, duration or rate may be a string with [a unit](#units). A plain number is in the unit in the setting's name.
- **Cores.** Each `[[core]]` table is one core, so a file with one table makes a broker with one core. Settings of the whole broker
  belong above the first table. A table can [pin partitions](../operate/partition-placement.md#pin-partitions) to its core.
- **Lists** are written as in Kafka (`"a,b"`) or as a TOML list.
- **Tables.** `[kafka]` and `[node]` may be used to group settings and have no other effect. In TOML a name cannot be both a key and
  a prefix of another key, so these names need quotation marks if both are set: {quoted}.
- **Errors.** An unknown name, a value of the wrong type and a value out of range are errors, reported with line and column.
  Elsewhere, a name that looks like a typo of a setting for data directories, retention or replication is an error too.
- **Restrictions.** The broker refuses to start if a setting that restricts access would not be enforced and a listener would stay
  open: if its name is misspelled, its listener does not exist, or `listener.name.NAME.ssl.client.auth=required` is set on a listener
  without TLS. Other security settings that no listener can apply cause a warning.
- **Secrets** may come from [providers](../operate/security.md#secrets-in-files), in any layer. A secret with a `${...}` that no provider
  resolves prevents startup.
- **Topics** and groups inherit their settings from the broker and can override them (see the last two sections).
- **Dynamic changes.** Topic and group settings can be changed at runtime with `millstream config set` or any Kafka client, as can
  broker settings marked *dynamic*, for one broker or for all. Dynamic values take precedence over the file. Broker settings
  marked *static* are read at startup. A listener's key store, trust store and connection limits can also be changed, with the prefix
  `listener.name.NAME.`; a store that cannot be loaded is rejected. A setting that is dynamic in Kafka, restricts
  nothing and has no effect here (`num.io.threads`) is validated, stored and described, and the broker logs that it has no effect.

`millstream config explain NAME` shows [what a setting means, its current value and where that was set](commands.md#explain-a-setting).

The *Support* column has one of three values:

- *supported*: the setting works as described.
- *accepted*: the setting is parsed, validated and shown, but has no effect, for the reason given.
- *not yet*: not implemented. In TOML, a variable or `--set`, any value but the default prevents startup. In a `server.properties` file
  [most cause only a warning](#from-apache-kafka). On a topic it may be set, because clients set it: the value is stored but has no
  effect yet. On a group it is rejected.

## Kinds of node

| `process.roles` | Controllers in the configuration | The node is |
|--|--|--|
| `broker,controller` (the default) | None, or only this node | A single node, until another node joins it. From then on it is a combined node, without a restart |
| `broker,controller` | Others | A combined node of a cluster |
| `controller` | This node, others or both | A controller. By default it has one core, 4 MiB each of `tail_cache_bytes` and `registered_buffer_bytes`, and no commit log |
| `broker` | Others | A broker of a cluster |

The controllers are those in `controller.quorum.bootstrap.servers` or `controller.quorum.voters`. A node that lists several, or has
only one role, needs an explicit `node.id`, and has Kafka's defaults for replication factors.

With empty data directories, a controller does the following. To choose otherwise, run `millstream format --config FILE` with
`--standalone`, `--initial-controllers` or `--no-initial-controllers`, which mean the same as for `kafka-storage.sh`.

| Configuration | The controller |
|--|--|
| Names only this node | Refuses to start. With [automatic formatting](../operate/install.md#start), it starts a new cluster, with `cluster_id` or a random id |
| `cluster_id`, and several `controller.quorum.voters` | Is a voter of that static quorum |
| `cluster_id`, and a bootstrap server that is another node | Follows that quorum, and waits to be added as a voter |
| No `cluster_id`, and other controllers | Refuses to start |

So once a quorum has several voters, **list all of them on every controller**. One that lists only itself and then loses its disk
cannot rejoin, and with automatic formatting starts a second cluster.

A controller listener gives control over all metadata. A single node opens it only if it is as strict as some client listener:

- That listener is reachable from the same networks. `0.0.0.0` does not cover an empty host, which includes IPv6.
- If that listener requires SASL or a client certificate, the controller listener requires the same.
- If that listener has SASL settings, a trust store or mapping rules of its own, so has the controller listener.

Otherwise, or if the listener or the inter-broker listener is not usable, it stays closed, a note at startup gives the reason, and no
node can join. `open_controller_listener=on` skips the check of access.

The only controller of several brokers has the same settings as a single node, so its stored metadata decides:

| The metadata has | A less strict controller listener | If the node cannot serve or reach other nodes |
|--|--|--|
| No other broker or voter | Stays closed | A note |
| Other voters, or brokers that are not fenced | Is opened, with a warning | An error. `open_controller_listener=off` lets a sole voter start alone |
| Other brokers, all fenced | Is opened, with a warning | A warning |
| Other nodes, but this one last ran alone or only as a broker | Stays closed, with a warning | A warning |

A cluster id is text, and is stored as it was typed. Two spellings of one UUID, such as `MkU3OEVBNTcwNTJENDM2Qk` and
`MkU3OEVBNTcwNTJENDM2Qg`, name the same cluster. Kafka and Millstream 0.2.0 compare the text, so give new nodes the id that
`millstream cluster status` shows.

## Units

Units work in files, variables, `--set`, `config set`, `quota set` and the flags of commands. Commands send plain numbers, so they
also take units when the broker is Apache Kafka.

| Quantity | Examples | Units |
|--|--|--|
| Size | `512M`, `1.5 GiB`, `10MB` | `B`; decimal `kB`, `MB`, `GB`, `TB`; binary `KiB`, `MiB`, `GiB`, `TiB`, also written `Ki` or `K` and so on |
| Duration | `50us`, `1h30m`, `7 days` | `us`, `ms`, `s`, `m` or `min`, `h`, `d`, `w`, and their full names |
| Rate | `10MB/s` | a size, with or without `/s` |

A size such as `1.2G` is rounded down to a byte. Nothing else is rounded or guessed: `50us` for a setting in milliseconds,
`5m` for a size, `10Mb` and `1,5G` are errors.

## Check a configuration

`millstream config check` takes the arguments and variables of `millstream start` and runs the same checks. It changes and locks
nothing, so it works next to a running Millstream or Kafka broker. Run it as the broker's user. It exits with 1 on an error.

| Subject | Error: the broker does not start | Warning: it starts |
|--|--|--|
| Files | A key store, trust store, keytab or provider's file that is needed cannot be used | A JWKS file cannot be used; an unneeded store or JAAS file is missing |
| CPUs | A core is pinned to a CPU that the process may not use; `reactor = "ring"` without io_uring | Two cores have one CPU; `cpu` without pinning; more cores than CPUs, or than fit the memory |
| Memory | | The cores' caches and buffers exceed 90 % of the memory or of the cgroup's limit |
| Addresses | A listener's address is not one of this machine; an HTTP port is also another listener's | A port is in use, which a start needs to be free |
| Data directories | None is set; one cannot be written, belongs to another node or cluster, or is listed twice; they are not formatted, and the node [would not format them](#kinds-of-node) | One of several has failed; less free space than `reserve_bytes` |

It connects to no controller or identity provider, and reads only the nodes in the metadata log:
[`check-data-dir`](../operate/migrate.md) checks the rest. In a cluster, it reports a SASL mechanism that nodes cannot use with each
other, and warns if this node's own user or certificate is not in `super.users`. It also warns of a size or rate whose unit looks
wrong: one below both 64 KiB and 1/1024 of its default, or a commit log or buffer of tens of GiB.

`--offline` checks a file for another machine. It skips the table's checks of this machine and the values of providers, and lists
what it skipped. If the file could be a single node's, what would matter in a cluster is a warning that starts with "if".
`--json` prints `valid`, `cores`, `pinned`, `errors`, `warnings`, `notes` and `skipped`.

## From Apache Kafka

`millstream start server.properties` starts with Kafka's own configuration file, and takes `--override name=value` as
`kafka-server-start.sh` does. A file is read as Kafka's if its name ends with `.properties`, or if it is not valid TOML
and contains nothing quoted. It may also contain Millstream's own settings.

- Settings that have no effect here, are not supported yet, or are unknown are ignored and logged at startup. A line
  that does not look like a setting is reported by its number only, because it may be part of a secret.
- Settings that protect data or restrict access are never ignored. With an authorizer, policy or quota plug-in, the broker does not start until
  the setting is overridden on the command line. Kafka's standard authorizer is built in.
- Listeners with TLS or SASL keep their settings: see [Security](../operate/security.md). One that cannot be served (no key, a JCEKS store, a
  plug-in that checks passwords) stays closed. If it is the only listener or the inter-broker listener, the broker refuses to start. A plug-in that builds principals,
  validates tokens or creates TLS engines also prevents startup.
- All values of `process.roles` work, with static and dynamic quorums: see [above](#kinds-of-node). A cluster that uses ZooKeeper must
  migrate to KRaft first.
- `log.dirs` or `log.dir` must be set, because Kafka's default is a temporary directory.
- Kafka's file, directory and variable providers work, as in Strimzi's files; a provider plug-in is an error. The JAAS file that
  `KAFKA_OPTS` names is read.

### Container images

[The image](../operate/containers.md) reads the `KAFKA_` variables of Apache Kafka's, Confluent's and Bitnami's images, and a
warning names those that it ignores. Bitnami's own variables supply settings that are not set otherwise. Each may have the suffix
`_FILE` and then names a file with the value.

| Variable or file | Meaning |
|--|--|
| `KAFKA_CLIENT_USERS`, `KAFKA_CLIENT_PASSWORDS` | The PLAIN users of all SASL listeners. There is no default user, and no SCRAM credentials are created |
| `KAFKA_INTER_BROKER_USER`, `KAFKA_CONTROLLER_USER` and their `_PASSWORD` | This node's credentials on those listeners |
| `kafka.keystore.jks` and `kafka.truststore.jks` in `/bitnami/kafka/config/certs` or `/opt/bitnami/kafka/config/certs` | The stores of the TLS listeners. If they are mounted, `ssl.client.auth` defaults to `required`, even if a variable names the key store |
| `KAFKA_TLS_TYPE=PEM` | Use `kafka.keystore.pem`, `kafka.keystore.key` and `kafka.truststore.pem` instead |
| `KAFKA_CERTIFICATE_PASSWORD`, `KAFKA_TLS_TRUSTSTORE_FILE` | The password of the stores and the key; another trust store |
| `KAFKA_INITIAL_CONTROLLERS` | Not read. Run `millstream format --initial-controllers` first, or set `KAFKA_CFG_CONTROLLER_QUORUM_VOTERS` |
"#;

/// Returns the complete document.
pub(crate) fn document() -> String {
    let mut out = INTRODUCTION.replace("{quoted}", &quoted().join(", "));
    out.push_str("\n## Millstream-specific settings\n\n");
    out.push_str(
        "All are read at startup. Those marked *per core* may also appear in a `[[core]]` table.\n\n",
    );
    table(&mut out, "Scope", OWN_SETTINGS.iter().map(|own| (&own.setting, own_scope(own))));
    for (area, settings) in AREAS {
        let _ = write!(out, "\n## {area}\n\n");
        let shown = settings.iter().filter(|row| !row.is_internal);
        table(&mut out, "Update mode", shown.map(|row| (&row.setting, update_mode(row).to_owned())));
    }
    out.push_str(
        "\n## Object store\n\nThese have the names of Kafka's plug-ins for [tiered storage](../operate/tiering.md), and are \
         read at startup.\n\n",
    );
    table(&mut out, "Scope", PLUGIN_SETTINGS.iter().map(|own| (&own.setting, own_scope(own))));
    out.push_str(
        "\n## Topic configs\n\nThe last column names the broker setting that applies if the topic \
         does not override it.\n\n",
    );
    let shown = TOPIC_SETTINGS.iter().filter(|topic| !topic.setting.name.starts_with("internal."));
    table(
        &mut out,
        "Broker default",
        shown.map(|topic| {
            let synonyms: Vec<String> = topic.synonyms.iter().map(|one| format!("`{}`", one.name)).collect();
            (&topic.setting, synonyms.join(", "))
        }),
    );
    out.push_str(
        "\n## Group configs\n\nThe last column names the broker setting that applies if the group \
         does not override it.\n\n",
    );
    table(
        &mut out,
        "Broker default",
        GROUP_SETTINGS.iter().map(|group| {
            let synonyms = group.synonyms.iter().filter(|one| one.name != group.setting.name);
            (&group.setting, synonyms.map(|one| format!("`{}`", one.name)).collect())
        }),
    );
    out
}

fn table<'a>(out: &mut String, last_column: &str, rows: impl Iterator<Item = (&'a Setting, String)>) {
    let _ = writeln!(out, "| Name | Type | Default | Valid values | Support | Description | {last_column} |");
    out.push_str("|--|--|--|--|--|--|--|\n");
    for (setting, last_cell) in rows {
        let default = match (default_of(setting), on_a_single_node(setting.name)) {
            (default, None) => default,
            (default, Some(here)) => format!("{default}; `{here}` on a single node"),
        };
        let _ = writeln!(
            out,
            "| `{}` | {} | {default} | {} | {} | {} | {last_cell} |",
            setting.name,
            setting.kind.name(),
            valid_values(setting),
            support_level(setting.standing),
            setting.doc
        );
    }
}

/// Returns when a change takes effect. Kafka can change more settings at runtime than Millstream.
fn update_mode(row: &BrokerSetting) -> &'static str {
    if live_settings::find(row.setting.name).is_some() { "dynamic" } else { "static" }
}

fn own_scope(own: &OwnSetting) -> String {
    match (own.per_core, own.only_per_core) {
        (_, true) => "only in `[[core]]`".to_owned(),
        (true, false) => "per core".to_owned(),
        (false, false) => "node".to_owned(),
    }
}

fn on_a_single_node(name: &str) -> Option<&'static str> {
    SINGLE_NODE.iter().find(|(one, _)| *one == name).map(|(_, text)| *text)
}

/// Formats a setting's default, with a human-readable form if it has one.
fn default_of(setting: &Setting) -> String {
    let Some(text) = setting.default_text() else { return "none".to_owned() };
    match humanized(setting.name, text) {
        _ if text.is_empty() => "empty".to_owned(),
        Some(humanized) => format!("`{text}` ({humanized})"),
        None => format!("`{text}`"),
    }
}

fn support_level(standing: SupportLevel) -> String {
    match standing {
        SupportLevel::Honoured => "supported".to_owned(),
        SupportLevel::Accepted(why) => format!("accepted: {why}"),
        SupportLevel::NotYet => "not yet".to_owned(),
    }
}

/// Returns the names that are a prefix of another name, and so may need quotes in TOML.
fn quoted() -> Vec<String> {
    let is_prefix = |short: &BrokerSetting| {
        let prefix = format!("{}.", short.setting.name);
        broker_settings::all().any(|long| !long.is_internal && long.setting.name.starts_with(&prefix))
    };
    broker_settings::all()
        .filter(|row| is_prefix(row))
        .map(|row| format!("`\"{}\"`", row.setting.name))
        .collect()
}

#[test]
fn example_of_the_introduction_is_a_configuration() {
    let (_, rest) = INTRODUCTION.split_once("```toml\n").unwrap();
    let (example, _) = rest.split_once("```").unwrap();
    let command_line = super::CommandLine::default();
    let file = Some(("example", example.as_bytes()));
    let sources = super::Sources {
        file,
        environment: Vec::new(),
        command_line: &command_line,
        cpus: 1,
        host_name: "h",
        read: |_| Err("there are no files".to_owned()),
        resolve: |_| None,
    };
    assert_eq!(super::Config::load(&sources).map(|config| config.cores.len()), Ok(2));
}

#[test]
fn configuration_reference_is_up_to_date() {
    test_support::generated_docs::check("reference/configuration.md", &document());
    assert_eq!(
        to_variable_form("log.segment.bytes"),
        "LOG_SEGMENT_BYTES",
        "the example in the introduction must be correct"
    );
}
