//! Validates the combinations of settings, and collects every problem and warning.

use std::collections::BTreeMap;

use cluster::access::Authorizer;
use settings::plausible;

use super::cluster_rules::ClusterRules;
use super::cores::{self, planned_cores};
use super::deployment::{Deployment, Kind};
use super::gateways::{self, Gateway};
use super::keys::*;
use super::layers::Layers;
use super::links::Link;
use super::listeners::{self, HttpListener, Listener};
use super::tiering::TieringConfig;
use super::values::{Origin, Problem, Values};
use super::{
    Core, ReadStoredNodes, Sources, access, console, groups, groups_claims, kafka_file, log_dirs, membership,
    or_record, pins, replication, roles, upstream,
};

/// The parts of a configuration that depend on several settings. They are incomplete if there is a problem.
pub(crate) struct Parts {
    pub listeners: Vec<Listener>,
    pub sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    pub cores: Vec<Core>,
    pub pins: pins::Pins,
    pub membership: Option<membership::Membership>,
    pub deployment: Deployment,
    pub links: Vec<Link>,
    pub growth_obstacle: Option<String>,
    pub start_obstacle: Option<Problem>,
    pub http: Option<HttpListener>,
    pub console: console::Console,
    pub gateways: Vec<Gateway>,
    pub authorizer: Option<Authorizer>,
    pub tiering: Option<TieringConfig>,
}

/// Validates the combinations of settings, and adds to the problems and warnings of `layers`.
pub(crate) fn validate(layers: &mut Layers, sources: &Sources<'_>, stored: ReadStoredNodes<'_>) -> Parts {
    let Layers { values, cores, kafka_findings, problems, warnings, unresolved, .. } = layers;
    let deployment = deployment(values, sources, stored);
    warnings.extend(replication_factor_warnings(values, &deployment, sources));
    warnings.extend(std::iter::once(&*values).chain(&*cores).flat_map(size_warnings));
    warnings.extend(kafka_findings.iter().flat_map(kafka_file::Findings::warnings));
    warnings.extend(log_dirs(values).iter().filter_map(|dir| literal_path_warning(&dir.to_string_lossy())));
    problems.extend(roles::check(values));
    problems.extend(groups::check(values));
    warnings.extend(groups::warnings(values));
    problems.extend(replication::check(values));
    let (mut listeners, unopened) =
        or_record_all(listeners::read(values, cores, sources.host_name), problems);
    warnings.extend(unopened);
    let mut sasl = or_record_all(sources.read_sasl(values, &mut listeners, warnings), problems);
    let pins = pins::Pins::read(cores, problems);
    let cores = planned_cores(values, cores, sources.cpus, &listeners, problems);
    warnings.extend(cores::warnings(&cores, cores::pinning(values)));
    // After an error, listeners that merely failed to parse would be reported as missing.
    let are_listeners_known = problems.is_empty();
    let http = or_record(HttpListener::read(values, HTTP_LISTEN), problems);
    let authorizer = or_record(access::authorizer(values, warnings), problems);
    let rules = ClusterRules {
        values,
        sources,
        deployment: &deployment,
        clients: &listeners,
        authorizer: authorizer.as_ref(),
        unresolved,
    };
    let cluster = are_listeners_known.then(|| rules.check(warnings));
    let cluster = or_record_all(cluster.transpose(), problems).unwrap_or_default();
    listeners.extend(cluster.controller_listeners);
    sasl.extend(cluster.sasl);
    warnings.extend(groups_claims::warnings(values, &sasl));
    let node = upstream::Node { values, listeners: &listeners, sasl: &sasl, http: http.as_ref() };
    problems.extend(node.check_metrics_login().err());
    let console = console::read(&node, problems, warnings);
    let gateways = gateways::read(&node, sources.command_line.dev, problems, warnings);
    let tiering = or_record(TieringConfig::read(values, sources, warnings), problems);
    if !problems.is_empty() && !unresolved.is_empty() {
        let names = unresolved.join(", ");
        let message = format!(
            "providers were not read for {names}; if that causes an error, pass the value with --set"
        );
        problems.push(Problem { origin: Origin::CommandLine("--offline".to_owned()), message });
    }
    Parts {
        listeners,
        sasl,
        cores,
        pins,
        membership: cluster.membership,
        deployment,
        links: cluster.links,
        growth_obstacle: cluster.growth_obstacle,
        start_obstacle: cluster.start_obstacle,
        http,
        console,
        gateways,
        authorizer,
        tiering,
    }
}

fn deployment(values: &Values, sources: &Sources<'_>, stored: ReadStoredNodes<'_>) -> Deployment {
    Deployment::of(values, &roles::other_controllers(values, sources.host_name), || {
        if sources.command_line.is_offline || values.given(NODE_ID).is_none() {
            return None;
        }
        let dirs = values.get(METADATA_LOG_DIR).map_or_else(|| log_dirs(values), |dir| vec![dir]);
        stored(&dirs, values.get(NODE_ID))
    })
}

fn replication_factor_warnings(
    values: &Values,
    deployment: &Deployment,
    sources: &Sources<'_>,
) -> Vec<String> {
    let reason = match deployment.kind {
        Kind::SingleNode => "this is a single node:",
        Kind::Unknown if sources.command_line.is_offline => "if this is a single node,",
        _ => return Vec::new(),
    };
    let factors = [
        DEFAULT_REPLICATION_FACTOR,
        OFFSETS_TOPIC_REPLICATION_FACTOR,
        TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
        SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
    ]
    .map(|name| (name, values.get(name)));
    let unmet = factors.into_iter().filter(|(_, factor)| *factor > 1);
    unmet
        .map(|(name, factor)| format!("`{name}` is {factor}, but {reason} topics that use it are refused"))
        .collect()
}

/// Zero and negative values are no sizes: they disable a feature or a limit.
fn size_warnings(values: &Values) -> impl Iterator<Item = String> {
    values.iter().filter_map(|(name, given)| {
        let (range, origin) = (plausible::range(name)?, &given.origin);
        let bytes = given.value.as_i64().or_else(|| given.value.as_f64().map(|it| it as i64))?;
        if bytes > *range.end() {
            return Some(format!("{origin}: `{name}` is {} GiB; check its unit", bytes >> 30));
        }
        (1..*range.start()).contains(&bytes).then(|| {
            format!("{origin}: `{name}` is only {bytes} bytes; add a unit if one is missing, as in {bytes}M")
        })
    })
}

/// Like [`or_record`], for a result with several problems.
fn or_record_all<T: Default>(read: Result<T, Vec<Problem>>, problems: &mut Vec<Problem>) -> T {
    read.unwrap_or_else(|found| {
        problems.extend(found);
        T::default()
    })
}

/// Warns about a directory name that a shell would expand, as its author may have expected. Apache Kafka also
/// takes it literally.
fn literal_path_warning(dir: &str) -> Option<String> {
    let has_shell_syntax = dir.starts_with('~') || dir.contains('$') || dir.contains(" #");
    has_shell_syntax.then(|| {
        format!("the data directory `{dir}` is taken literally: `~`, `$` and `#` have no special meaning")
    })
}
