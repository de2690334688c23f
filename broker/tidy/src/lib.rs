//! Checks of the source text that prevent faults, and that neither the compiler nor Clippy can make.
//!
//! Every check returns its findings, so that one run shows all of them. The tables are in this file.
#![cfg(test)]

mod cells;
mod hash_order;
mod imports;
mod items;
mod manifests;
mod manual;
mod references;
mod source;
mod tree;
mod words;

use tree::Tree;

/// The layers of the server, from the top. A layer may use those below it, never one above. Modules of one
/// row may use each other as long as they form no cycle.
const LAYERS: &[&[&str]] = &[
    &["lib", "simulated"],
    &["queries", "recovery", "startup"],
    &["error", "net", "shutdown"],
    &["api"],
    &["shard", "request"],
    &["activity", "auth", "dynamic_config", "rest_consumers", "telemetry"],
    &["connections"],
    &["core_moves", "fetch", "produce", "quota", "share"],
    &["replication"],
    &["healing"],
    &["coordinator", "maintenance", "schemas"],
    &["tier"],
    &["topic_client"],
    &["auto_creation", "broker_connections"],
    &["metadata"],
    &["partition"],
    &["context"],
    &["memory"],
    &["flight_recorder", "mailbox"],
    &[
        "client_queue",
        "fair_work",
        "loggers",
        "metrics",
        "pacer",
        "placement",
        "promise",
        "retries",
        "spares",
        "version",
        "workload",
    ],
];

/// The workspace's crates: directory, package, and the workspace crates that it may depend on.
const CRATES: &[(&str, &str, &[&str])] = &[
    ("protocol/wire", "wire", &[]),
    ("protocol/messages", "messages", &["wire", "protocol-generator"]),
    ("protocol", "protocol", &["wire", "messages"]),
    ("protocol/generator", "protocol-generator", &[]),
    ("storage", "storage", &["protocol"]),
    ("broker/settings", "settings", &[]),
    ("broker/cluster", "cluster", &["protocol", "settings"]),
    ("broker/reactor", "reactor", &["storage"]),
    ("broker/json", "json", &[]),
    ("broker/fairness", "fairness", &[]),
    ("broker/security", "security", &["protocol", "storage", "cluster", "reactor", "json"]),
    ("broker/schema", "schema", &["json"]),
    ("broker/registry", "registry", &["json", "schema"]),
    (
        "broker/client",
        "client",
        &["protocol", "settings", "cluster", "reactor", "json", "security", "schema"],
    ),
    ("broker/tiering", "tiering", &["protocol", "storage", "json"]),
    ("broker/tuning", "tuning", &["storage", "reactor"]),
    (
        "broker/cli",
        "cli",
        &["protocol", "settings", "cluster", "json", "security", "schema", "client", "tuning"],
    ),
    (
        "broker/http",
        "http-api",
        &["protocol", "settings", "cluster", "json", "security", "schema", "client", "fairness"],
    ),
    (
        "broker/config",
        "config",
        &["protocol", "storage", "settings", "cluster", "reactor", "security", "tiering"],
    ),
    (
        "broker/server",
        "server",
        &[
            "protocol", "storage", "settings", "cluster", "reactor", "security", "schema", "registry",
            "client", "json", "tiering", "config", "fairness",
        ],
    ),
    (
        "broker",
        "broker",
        &[
            "protocol", "storage", "settings", "cluster", "reactor", "security", "client", "cli", "http-api",
            "tiering", "json", "tuning", "config", "server",
        ],
    ),
    ("broker/simulator", "simulator", &["server", "protocol", "storage", "cluster", "reactor", "tiering"]),
    ("broker/workspace-hack", "workspace-hack", &[]),
    ("broker/tidy", "tidy", &[]),
    ("protocol/test-vectors", "test-vectors", &["protocol"]),
    ("broker/conformance", "conformance", &[]),
    ("broker/test-broker", "test-broker", &["protocol", "client", "test-support"]),
    ("broker/test-support", "test-support", &["protocol"]),
    // Not `client`: the load must not depend on the client that is developed with the broker.
    ("bench-harness", "bench-harness", &["protocol", "security", "tuning"]),
];

/// Words that code (excluding comments and strings) may contain only under the listed paths. An empty list
/// bans a word everywhere.
const WORDS: &[(&str, &[&str])] = &[
    ("glommio::", &["broker/reactor/", "bench-harness/"]),
    ("io_uring::", &["broker/reactor/", "bench-harness/"]),
    ("dbg!", &[]),
    ("todo!", &[]),
    ("unimplemented!", &[]),
    ("println!", PRINTERS),
    ("eprintln!", PRINTERS),
    ("print!", PRINTERS),
    ("eprint!", PRINTERS),
];
const PRINTERS: &[&str] = &[
    "/build.rs",
    "broker/cli/",
    "broker/src/commands",
    "broker/src/offline",
    "broker/src/process/command.rs",
    "broker/src/main.rs",
    "broker/src/process/banner.rs",
    "broker/simulator/",
    "broker/test-broker/",
    "broker/test-support/src/prerequisites.rs",
    "bench-harness/",
    "/tests/",
];

/// Words banned in crates that must not do I/O or read the clock: directory, words.
const PURE: &[(&str, &[&str])] = &[
    ("protocol/src/", IMPURE),
    ("protocol/wire/src/", IMPURE),
    ("broker/settings/src/", IMPURE),
    ("broker/cluster/src/", IMPURE),
    ("broker/client/src/connection", IMPURE),
    ("broker/client/src/group/member", IMPURE),
    ("broker/schema/src/", IMPURE),
    ("broker/registry/src/", IMPURE),
    ("storage/src/", &["std::fs", "std::net", "std::thread", "Instant", "SystemTime"]),
];
const IMPURE: &[&str] =
    &["async", ".await", "std::fs", "std::net", "std::thread", "Instant", "SystemTime", "Utc::now"];

/// The crates whose code runs on a core.
const ON_CORES: &[&str] = &[
    "protocol",
    "protocol/wire",
    "storage",
    "broker/client",
    "broker/cluster",
    "broker/config",
    "broker/fairness",
    "broker/reactor",
    "broker/registry",
    "broker/schema",
    "broker/security",
    "broker/server",
    "broker/settings",
    "broker/tiering",
];

/// The types whose cells other modules can still write: package, type, count. Never add or raise a row.
const WRITABLE_CELLS: &[(&str, &str, usize)] = &[
    ("http-api", "Consumer", 1),
    ("registry", "Version", 1),
    ("server", "Auth", 1),
    ("server", "CallerState", 3),
    ("server", "Connection", 2),
    ("server", "ConnectionMeter", 1),
    ("server", "Connections", 2),
    ("server", "ControllerListener", 2),
    ("server", "ControllerMetrics", 1),
    ("server", "CoreContext", 3),
    ("server", "Download", 2),
    ("server", "FetchService", 1),
    ("server", "LedPartition", 2),
    ("server", "LoaderContext", 1),
    ("server", "MembershipMetrics", 4),
    ("server", "Metrics", 1),
    ("server", "Move", 1),
    ("server", "Partition", 1),
    ("server", "Partitions", 1),
    ("server", "ReadyList", 1),
    ("server", "RecentCounts", 4),
    ("server", "ReplicationMetrics", 1),
    ("server", "SchemaMetrics", 1),
    ("server", "TierMetrics", 1),
];

/// Registry hosts that the product downloads from for its users: file, word.
const DOWNLOADS: &[(&str, &str)] = &[("bench-harness/src/target/jars.rs", concat!("repo1.ma", "ven"))];

/// The packages that are not part of the product. They may expose cells.
const TOOLS: &[&str] = &[
    "bench-harness",
    "protocol-generator",
    "simulator",
    "test-broker",
    "test-support",
    "test-vectors",
    "tidy",
];
/// The package that has no code, and only unifies the features of its dependencies. Any crate may use it.
const WORKSPACE_HACK: &str = "workspace-hack";

#[test]
fn the_tree_is_tidy() {
    let tree = Tree::read();
    type Check = fn(&Tree) -> Vec<String>;
    let checks: &[(&str, Check)] = &[
        ("layers", imports::layers),
        ("cycles", imports::cycles),
        ("crates", manifests::crates),
        ("unused dependencies", manifests::unused_dependencies),
        ("words", words::words),
        ("environment", words::environment),
        ("writable cells", cells::writable),
        ("hash order", hash_order::iterations),
        ("dead files", references::dead_files),
        ("links", references::links),
        ("mentions of pages", manual::mentions),
        ("unlisted pages", manual::unlisted_pages),
    ];
    let found: Vec<String> = checks
        .iter()
        .flat_map(|(name, check)| check(&tree).into_iter().map(move |line| format!("{name}: {line}")))
        .collect();
    assert!(found.is_empty(), "{} things to tidy:\n  {}\n", found.len(), found.join("\n  "));
    assert!(
        tree.code.len() > 10 && tree.code.contains_key("broker/src/main.rs"),
        "this test no longer sees the tree"
    );
}
