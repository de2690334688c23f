//! Validates the combinations of settings, and collects every problem and warning.

use std::collections::BTreeMap;

use cluster::access::Authorizer;
use security::java_options::JavaOptions;

use super::cores::{self, planned_cores};
use super::gateways::{self, Gateway};
use super::keys::*;
use super::layers::Layers;
use super::listeners::{self, HttpListener, Listener};
use super::tiering::TieringConfig;
use super::values::{Origin, Problem, Values};
use super::{
    Core, STANDALONE_REPLICATION_FACTOR, Sources, access, broker_settings, console, controller_listeners,
    groups, kafka_file, log_dirs, membership, or_record, pins, quorum, quorum_access, replication, roles,
    sasl, upstream,
};

/// The parts of a configuration that depend on several settings. They are incomplete if there is a problem.
pub(crate) struct Parts {
    pub listeners: Vec<Listener>,
    pub sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    pub cores: Vec<Core>,
    pub pins: pins::Pins,
    pub membership: Option<membership::Membership>,
    pub growth_obstacle: Option<String>,
    pub http: Option<HttpListener>,
    pub console: console::Console,
    pub gateways: Vec<Gateway>,
    pub authorizer: Option<Authorizer>,
    pub tiering: Option<TieringConfig>,
}

/// What a node needs only to be part of a cluster.
#[derive(Default)]
struct ClusterParts {
    controller_listeners: Vec<Listener>,
    sasl: BTreeMap<String, security::sasl::settings::Sasl>,
    membership: Option<membership::Membership>,
}

/// Validates the combinations of settings, and adds to the problems and warnings of `layers`.
pub(crate) fn validate(layers: &mut Layers, sources: &Sources<'_>) -> Parts {
    let Layers { values, cores, kafka_findings, problems, warnings, unresolved, .. } = layers;
    warnings.extend(replication_factor_warnings(values, sources.host_name));
    warnings.extend(kafka_findings.iter().flat_map(kafka_file::Findings::warnings));
    warnings.extend(log_dirs(values).iter().filter_map(|dir| literal_path_warning(&dir.to_string_lossy())));
    problems.extend(roles::check(values));
    problems.extend(groups::check(values));
    warnings.extend(groups::warnings(values));
    problems.extend(replication::check(values));
    let (mut listeners, unopened) =
        or_record_all(listeners::read(values, cores, sources.host_name), problems);
    warnings.extend(unopened);
    let mut sasl = or_record_all(sasl_settings(values, sources, &mut listeners, warnings), problems);
    let pins = pins::Pins::read(cores, problems);
    let cores = planned_cores(values, cores, sources.cpus, &listeners, problems);
    warnings.extend(cores::warnings(&cores, cores::pinning(values)));
    // After an error, listeners that merely failed to parse would be reported as missing.
    let cluster = problems.is_empty().then(|| cluster_parts(values, sources, &listeners));
    let (cluster, growth_obstacle) = match cluster.transpose() {
        Err(found) if !roles::is_cluster_configuration(values) => {
            (ClusterParts::default(), found.into_iter().next().map(|it| it.message))
        }
        cluster => (or_record_all(cluster, problems).unwrap_or_default(), None),
    };
    listeners.extend(cluster.controller_listeners);
    sasl.extend(cluster.sasl);
    let http = or_record(HttpListener::read(values, HTTP_LISTEN), problems);
    let authorizer = or_record(access::authorizer(values, warnings), problems);
    if roles::names_several_controllers(values) {
        problems.extend(quorum_access::check(values, &listeners, authorizer.as_ref()).err());
    }
    let node = upstream::Node { values, listeners: &listeners, sasl: &sasl, http: http.as_ref() };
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
        growth_obstacle,
        http,
        console,
        gateways,
        authorizer,
        tiering,
    }
}

/// `clients` are the client listeners.
fn cluster_parts(
    values: &Values,
    sources: &Sources<'_>,
    clients: &[Listener],
) -> Result<ClusterParts, Vec<Problem>> {
    let one = |problem| vec![problem];
    let mut parts = ClusterParts::default();
    if values.has_role("controller") {
        let mut problems = Vec::new();
        let quorum = quorum::read(values, &mut problems);
        if !problems.is_empty() {
            return Err(problems);
        }
        if !values.has_role("broker") {
            controller_listeners::check_without_broker(values, clients).map_err(one)?;
        }
        let opened = controller_listeners::read(values, clients, &quorum, sources.host_name).map_err(one)?;
        match roles::is_cluster_configuration(values) {
            true => controller_listeners::check_required(values).map_err(one)?,
            false => controller_listeners::check_optional(values, &opened, clients).map_err(one)?,
        }
        // One at a time, so that a misconfigured listener is an error rather than left out.
        for listener in &opened {
            parts.sasl.extend(sasl_settings(values, sources, &mut vec![listener.clone()], &mut Vec::new())?);
        }
        parts.controller_listeners = opened;
    }
    if values.has_role("broker") {
        parts.membership = Some(membership::read(values, clients).map_err(one)?);
    }
    Ok(parts)
}

fn sasl_settings(
    values: &Values,
    sources: &Sources<'_>,
    listeners: &mut Vec<Listener>,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, security::sasl::settings::Sasl>, Vec<Problem>> {
    let java = JavaOptions::new(&sources.environment, sources.read);
    if !sources.command_line.is_offline {
        return sasl::read(values, &java, listeners, warnings);
    }
    let mut values = values.clone();
    if java.property(sasl::JAAS_FILE).is_some() {
        values.set_if_absent(SASL_JAAS_CONFIG, sasl::JAAS_PLACEHOLDER);
    }
    sasl::read(&values, &JavaOptions::new(&[], sources.read), listeners, warnings)
}

fn replication_factor_warnings(values: &Values, host_name: &str) -> Vec<String> {
    let is_alone = !roles::is_cluster_configuration(values)
        && roles::other_controllers(values, host_name) == roles::OtherControllers::None;
    let factors = broker_settings::REPLICATION_FACTORS.map(|name| (name, values.get(name)));
    let unused = factors.into_iter().filter(|it| is_alone && it.1 > i32::from(STANDALONE_REPLICATION_FACTOR));
    unused
        .map(|(name, factor)| {
            format!("`{name}` is {factor}, but this is a single node: topics get one replica")
        })
        .collect()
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
