//! The logger names of modules that have been moved or renamed. Operators set levels by logger name, so a
//! name stays valid, and keeps governing the same lines, wherever the code is.

use std::borrow::Cow;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// A module's *public path* is the one that operators know, and does not depend on its crate. Each row has a
/// module with its public path, and covers the modules below it. The first match applies.
const PUBLIC_PATHS: &[(&str, &str)] = &[
    ("http_api::port", "millstream::admin::gateways::port"),
    ("http_api::provider", "millstream::admin::console"),
    ("http_api::renewal", "millstream::admin::console"),
    ("millstream::commands", "millstream::cli"),
    ("millstream::control", "millstream::admin"),
    ("millstream::offline", "millstream::cli"),
    ("millstream::process::command", "millstream::cli::start"),
    ("millstream::process", "millstream::server"),
    ("server::core_moves", "millstream::mover"),
    ("server::maintenance::checkpoint_files", "millstream::maintenance::checkpoints"),
    ("server::maintenance::idle_leases", "millstream::maintenance::commit_logs"),
    ("server::partition::append::acks", "millstream::partition::append"),
    ("server::partition::log_dir::commit_logs", "millstream::partition::flush"),
    ("server::partition::open", "millstream::partition"),
    ("server::partition::sweep", "millstream::partition"),
    ("server::shard::images", "millstream::shard::apply"),
    ("server::recovery", "millstream::server::recover"),
    ("server::replication::log_dir_moves", "millstream::replication::moves"),
    ("server::shutdown", "millstream::server"),
    ("server::startup::single_node", "millstream::server"),
    ("server::startup", "millstream::server"),
    ("server", "millstream"),
];

/// Each public path that is not its module's logger name, with that name.
#[rustfmt::skip]
pub(super) const LOGGER_NAMES: &[(&str, &str)] = &[
    ("millstream::admin::https", "millstream::admin::encrypted"),
    ("millstream::auth::delegation_tokens", "millstream::shard::tokens"),
    ("millstream::auth::jwks", "millstream::shard::jwks"),
    ("millstream::auth::sasl", "millstream::shard::logins"),
    ("millstream::auth::tls_keys", "millstream::shard::keys"),
    ("millstream::auto_creation", "millstream::shard::creation"),
    ("millstream::broker_connections", "millstream::shard::brokers"),
    ("millstream::connections::balancer", "millstream::shard::dealt"),
    ("millstream::connections::expiry", "millstream::shard::chores"),
    ("millstream::coordinator::groups::state_changes", "millstream::shard::groups"),
    ("millstream::coordinator::producer_ids", "millstream::shard::producer_ids"),
    ("millstream::coordinator::runtime", "millstream::coordinator"),
    ("millstream::coordinator::runtime::loading", "millstream::coordinator::loading"),
    ("millstream::coordinator::transactions", "millstream::shard::transactions"),
    ("millstream::coordinator::transactions::health", "millstream::shard::transactions::health"),
    ("millstream::dynamic_config", "millstream::shard::configs"),
    ("millstream::dynamic_config::broker_changes", "millstream::shard::configs::broker_changes"),
    ("millstream::maintenance::catalogues", "millstream::shard::catalogues"),
    ("millstream::maintenance::checkpoints", "millstream::shard::checkpoints"),
    ("millstream::maintenance::commit_logs", "millstream::shard::commit_logs"),
    ("millstream::maintenance::disk_space", "millstream::shard::chores"),
    ("millstream::maintenance::log_cleaner", "millstream::shard::cleaning"),
    ("millstream::maintenance::retention", "millstream::shard::retention"),
    ("millstream::metadata::active", "millstream::controller::active"),
    ("millstream::metadata::balancer", "millstream::controller::balancer"),
    ("millstream::metadata::client::handovers", "millstream::shard::member::handovers"),
    ("millstream::metadata::duties", "millstream::controller::duties"),
    ("millstream::metadata::duties::registration", "millstream::controller::duties::registration"),
    ("millstream::metadata::health", "millstream::controller::health"),
    ("millstream::metadata::health::succession", "millstream::controller::health::succession"),
    ("millstream::metadata::health::supervisor", "millstream::controller::health::supervisor"),
    ("millstream::metadata::last_committed", "millstream::controller::last_committed"),
    ("millstream::metadata::lifecycle", "millstream::shard::member"),
    ("millstream::metadata::lifecycle::heartbeats", "millstream::shard::member::heartbeats"),
    ("millstream::metadata::lifecycle::inherited", "millstream::shard::member::inherited"),
    ("millstream::metadata::maintenance", "millstream::controller::upkeep"),
    ("millstream::metadata::monitor", "millstream::controller::monitor"),
    ("millstream::metadata::observer", "millstream::controller::observer"),
    ("millstream::metadata::observer::fetch_snapshot", "millstream::controller::observer::fetch_snapshot"),
    ("millstream::metadata::observer::fetcher", "millstream::controller::observer::fetcher"),
    ("millstream::metadata::quorum_state", "millstream::controller::quorum_state"),
    ("millstream::metadata::remote::alter_partition", "millstream::shard::member::alter_partition"),
    ("millstream::metadata::remote::requests", "millstream::shard::member::forward"),
    ("millstream::metadata::replay", "millstream::controller::replay"),
    ("millstream::metadata::service", "millstream::shard::publish"),
    ("millstream::metadata::voter", "millstream::controller"),
    ("millstream::metadata::voter::committed", "millstream::controller::committed"),
    ("millstream::metadata::voter::decide", "millstream::controller::decide"),
    ("millstream::metadata::voter::driver", "millstream::controller::driver"),
    ("millstream::metadata::voter::handovers", "millstream::controller::handovers"),
    ("millstream::metadata::voter::peers", "millstream::controller::peers"),
    ("millstream::metadata::voter::report", "millstream::controller::report"),
    ("millstream::metadata::voter::store", "millstream::controller::store"),
    ("millstream::metadata::voter::unclean", "millstream::controller::unclean"),
    ("millstream::mover", "millstream::shard::core_moves"),
    ("millstream::partition::follower", "millstream::partition::follow"),
    ("millstream::partition::maintenance_report", "millstream::partition::late"),
    ("millstream::partition::partitions::stored_replicas", "millstream::shard::log_dirs"),
    ("millstream::partition::recovery_report", "millstream::partition::cuts"),
    ("millstream::partition::truncation", "millstream::partition::follow"),
    ("millstream::replication::assignments", "millstream::shard::assignments"),
    ("millstream::replication::cordons", "millstream::shard::cordons"),
    ("millstream::replication::handovers", "millstream::shard::handovers"),
    ("millstream::replication::isr", "millstream::shard::member::alter_partition"),
    ("millstream::replication::lease", "millstream::shard::lease"),
    ("millstream::replication::log_dir_failures", "millstream::shard::failures"),
    ("millstream::replication::missing_start", "millstream::shard::repair"),
    ("millstream::replication::moves", "millstream::shard::moves"),
    ("millstream::replication::new_replicas", "millstream::shard::new_replicas"),
    ("millstream::replication::repair", "millstream::shard::repair"),
    ("millstream::replication::replica_fetcher", "millstream::shard::following"),
    ("millstream::replication::replica_fetcher::failures", "millstream::shard::following::failures"),
    ("millstream::replication::replica_fetcher::next_fetch", "millstream::shard::following::next_fetch"),
    ("millstream::replication::replica_fetcher::out_of_range", "millstream::shard::following::out_of_range"),
    ("millstream::replication::replica_fetcher::remote_start", "millstream::shard::following::remote_start"),
    ("millstream::replication::replica_fetcher::tiered", "millstream::shard::following::tiered"),
    ("millstream::replication::roles", "millstream::shard::replicas"),
    ("millstream::request", "millstream::api"),
    ("millstream::server::placement", "millstream::server::judgement"),
    ("millstream::server::preflight", "millstream::server::keys"),
    ("millstream::shard::apply", "millstream::shard::publish"),
    ("millstream::telemetry::service", "millstream::shard::telemetry"),
    ("client::peer::client_key", "millstream::peer::own_key"),
    ("security::tls::failure", "millstream::net::listener"),
];

/// Returns the logger name of a log line's target.
pub fn logger_name(target: &str) -> Cow<'_, str> {
    let path = public_path(target);
    LOGGER_NAMES.iter().find(|(it, _)| *it == path).map_or(path, |(_, name)| Cow::Borrowed(name))
}

pub(super) fn public_path(module: &str) -> Cow<'_, str> {
    let renamed = PUBLIC_PATHS.iter().find_map(|(parent, public)| {
        let rest = module.strip_prefix(parent).filter(|rest| rest.is_empty() || rest.starts_with("::"))?;
        Some(format!("{public}{rest}"))
    });
    renamed.map_or(Cow::Borrowed(module), Cow::Owned)
}

/// Translates levels by logger name into levels by public path, which is what log lines are filtered by. A
/// level that is set for a module's path applies only if it is more specific than that of its logger name.
pub(super) fn by_module(levels: &Targets) -> Targets {
    let translated = LOGGER_NAMES.iter().map(|(module, name)| {
        let (named, own) = (closest_level(levels, name), closest_level(levels, module));
        (*module, if own.0 > named.0 { own.1 } else { named.1 })
    });
    levels.clone().with_targets(translated)
}

/// Returns the level that applies to `name`, after the number of path segments of the name for which it is
/// set.
fn closest_level(levels: &Targets, name: &str) -> (usize, LevelFilter) {
    let closest = levels.iter().filter(|(set, _)| name.starts_with(set)).max_by_key(|(set, _)| set.len());
    let default = (0, levels.default_level().unwrap_or(LevelFilter::OFF));
    closest.map_or(default, |(set, level)| (set.split("::").count(), level))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    fn logs(levels: &str, module: &str, level: Level) -> bool {
        by_module(&levels.parse().unwrap()).would_enable(module, &level)
    }

    #[test]
    fn logger_name_does_not_depend_on_the_crate() {
        for (target, name) in [
            ("server::net::listener", "millstream::net::listener"),
            ("server::shutdown", "millstream::server"),
            ("server::startup::single_node", "millstream::server"),
            ("server::startup", "millstream::server"),
            ("server::startup::placement", "millstream::server::judgement"),
            ("server::core_moves", "millstream::shard::core_moves"),
            ("millstream::process::signals", "millstream::server::signals"),
            ("millstream::control::https", "millstream::admin::encrypted"),
            ("http_api::port", "millstream::admin::gateways::port"),
            ("millstream::controller", "millstream::controller"),
            ("reactor::ring", "reactor::ring"),
        ] {
            assert_eq!(logger_name(target), name);
        }
    }

    #[test]
    fn logger_name_and_its_parents_govern_the_module() {
        for (module, name) in LOGGER_NAMES {
            assert!(logs("info", module, Level::INFO) && !logs("info", module, Level::DEBUG), "{module}");
            for end in name.match_indices("::").map(|(at, _)| at).chain([name.len()]) {
                let logger = &name[..end];
                assert!(logs(&format!("info,{logger}=debug"), module, Level::DEBUG), "{logger}: {module}");
                assert!(!logs(&format!("info,{logger}=off"), module, Level::ERROR), "{logger}: {module}");
            }
        }
    }

    #[test]
    fn logger_name_governs_no_other_module() {
        let levels = "info,millstream::shard::moves=trace";
        assert!(logs(levels, "millstream::replication::moves", Level::TRACE));
        assert!(!logs(levels, "millstream::replication::repair", Level::DEBUG));
        assert!(!logs("info,millstream::controller=trace", "millstream::metadata::lifecycle", Level::DEBUG));
    }

    #[test]
    fn module_path_applies_only_if_it_is_more_specific() {
        let groups = "millstream::coordinator::groups::state_changes";
        assert!(logs("info,millstream::shard=debug,millstream::coordinator=off", groups, Level::DEBUG));
        assert!(logs(
            "info,millstream::shard=off,millstream::coordinator::groups=debug",
            groups,
            Level::DEBUG
        ));
    }
}
