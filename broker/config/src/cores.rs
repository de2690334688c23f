//! Determines the number of cores and the settings of each.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::node::IDS_PER_BROKER;
use reactor::topology::parse_cpu_list;
use reactor::{CorePlan, Kind, Pin, Shares};
use settings::choices::CommitPolicy;
use storage::commit_log::{CommitMode, Limits};

use super::keys::*;
use super::values::{Problem, Values};
use super::{Core, CoreCountSource, Listener, or_record};

/// A larger number of cores is assumed to be a mistake.
pub(crate) const CORES_MAX: usize = 1024;

pub(crate) fn reactor_kind(values: &Values) -> Kind {
    match values.get(REACTOR).as_str() {
        "auto" => Kind::Auto,
        "ring" => Kind::Ring,
        "portable" => Kind::Portable,
        other => unreachable!("the row of `{REACTOR}` does not allow `{other}`"),
    }
}

pub(crate) fn pinning(values: &Values) -> Pin {
    match values.get(PINNING).as_str() {
        "auto" => Pin::Auto,
        "on" => Pin::On,
        "off" => Pin::Off,
        other => unreachable!("the row of `{PINNING}` does not allow `{other}`"),
    }
}

pub(crate) fn planned_cores(
    values: &Values,
    own: &[Values],
    cpus: usize,
    listeners: &[Listener],
    problems: &mut Vec<Problem>,
) -> Vec<Core> {
    let count = or_record(core_count(values, own.len(), cpus).map(Some), problems);
    let cores = count.map(|count| plan_cores(values, own, count)).unwrap_or_default();
    problems.extend(helper_cpus(values, &cores).err());
    // Skip this check after an error, or it would report listeners that merely failed to parse as missing.
    if problems.is_empty() {
        problems.extend(check_core_nodes(values, listeners, cores.len()).err());
    }
    cores
}

/// Empty if the setting is absent.
pub(crate) fn helper_cpus(values: &Values, cores: &[Core]) -> Result<Vec<usize>, Problem> {
    let text = values.get(HELPER_CPUS).join(",");
    let Some(cpus) = parse_cpu_list(&text) else {
        return Err(values.problem(HELPER_CPUS, format!("`{text}` is not a list of CPUs, such as `0-1,16`")));
    };
    match cores.iter().position(|core| core.plan.cpu.is_some_and(|cpu| cpus.contains(&cpu))) {
        Some(core) => {
            Err(values.problem(HELPER_CPUS, format!("`helper_cpus` includes the `cpu` of core {core}")))
        }
        None => Ok(cpus),
    }
}

pub(crate) fn count_source(values: &Values, tables: usize) -> CoreCountSource {
    match Some(values.get(CORES)).filter(|text| text != "auto") {
        Some(_) => CoreCountSource::Setting,
        None if tables > 0 => CoreCountSource::Tables,
        None => CoreCountSource::Cpus,
    }
}

pub(crate) fn balance_threshold(values: &Values) -> Option<f64> {
    values.get(BALANCE_CORES).then(|| f64::from(values.get(BALANCE_CORES_LOAD_PERCENT)) / 100.0)
}

/// Returns the warnings about `cpu` settings that hold on any machine.
pub(crate) fn warnings(cores: &[Core], pinning: Pin) -> Vec<String> {
    let mut by_cpu: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, cpu) in cores.iter().enumerate().filter_map(|(index, core)| Some((index, core.plan.cpu?))) {
        by_cpu.entry(cpu).or_default().push(index);
    }
    let shared = by_cpu.iter().filter(|(_, cores)| cores.len() > 1).map(|(cpu, cores)| {
        format!("cores {cores:?} have the same CPU {cpu} and would compete for it: give each its own `cpu`")
    });
    let is_unpinned = pinning == Pin::Off && !by_cpu.is_empty();
    shared.chain(is_unpinned.then(|| "`cpu` has no effect, because `pinning` is off".to_owned())).collect()
}

fn core_count(values: &Values, described: usize, cpus: usize) -> Result<usize, Problem> {
    let wanted = Some(values.get(CORES)).filter(|text| text != "auto");
    let count = match wanted {
        None if described > 0 => described,
        None => cpus.max(1),
        Some(text) => match text.parse::<usize>() {
            Ok(count) if described > 0 && count != described => {
                let message = format!("{count} cores, but {described} `[[core]]` tables");
                return Err(values.problem(CORES, message));
            }
            Ok(count) => count,
            Err(_) => return Err(values.problem(CORES, format!("`{text}` is neither `auto` nor a number"))),
        },
    };
    if (1..=CORES_MAX).contains(&count) {
        return Ok(count);
    }
    Err(values.problem(CORES, format!("{count} is not a number of cores from 1 to {CORES_MAX}")))
}

/// Validates `core_nodes`: every core needs a listener, and the cores' node IDs must fit in an `i32`.
fn check_core_nodes(values: &Values, listeners: &[Listener], cores: usize) -> Result<(), Problem> {
    let own = listeners.iter().filter(|listener| listener.core.is_some()).count();
    let fits = values.get(NODE_ID).checked_mul(IDS_PER_BROKER).and_then(|id| id.checked_add(IDS_PER_BROKER));
    let message = match fits {
        _ if !values.get(CORE_NODES) => return Ok(()),
        _ if own < cores => format!(
            "only {own} of {cores} cores have a `listener`, but `core_nodes` requires one for every core"
        ),
        None => "`node.id` is too large for `core_nodes`".to_owned(),
        Some(_) => return Ok(()),
    };
    Err(values.problem(CORE_NODES, message))
}

fn commit_mode(values: &Values) -> Option<CommitMode> {
    match values.get(COMMIT_POLICY) {
        CommitPolicy::Auto => None,
        CommitPolicy::Serial => Some(CommitMode::Serial),
        CommitPolicy::Overlapped => Some(CommitMode::Overlapped),
        CommitPolicy::Spaced => Some(CommitMode::Spaced),
    }
}

/// Builds each core's settings from its `[[core]]` table, falling back to the node-wide values.
fn plan_cores(values: &Values, cores: &[Values], count: usize) -> Vec<Core> {
    let empty = Values::default();
    (0..count)
        .map(|at| {
            let own = cores.get(at).unwrap_or(&empty);
            let size =
                |key: Key<usize>| if own.given(key).is_some() { own.get(key) } else { values.get(key) };
            let shares = Shares {
                append: size(APPEND_SHARES),
                read: size(READ_SHARES),
                background: size(BACKGROUND_SHARES),
            };
            let plan = CorePlan {
                cpu: own.get(CPU),
                registered_bytes: size(REGISTERED_BUFFER_BYTES),
                spin: Duration::from_micros(size(SPIN_US) as u64),
                shares,
            };
            let commit_log = Limits {
                file_bytes: size(COMMIT_LOG_BYTES) as u64,
                unwritten_bytes: size(UNWRITTEN_BYTES),
                segment_write_bytes: size(SEGMENT_WRITE_BYTES),
                ..Limits::default()
            };
            let is_default = |key| own.given(key).or(values.given(key)).is_none();
            let is_commit_log_elastic = is_default(COMMIT_LOG_BYTES) && is_default(UNWRITTEN_BYTES);
            let tail_cache_bytes = (!is_default(TAIL_CACHE_BYTES)).then(|| size(TAIL_CACHE_BYTES));
            Core {
                plan,
                napi_busy_poll_us: size(NAPI_BUSY_POLL_US) as u32,
                tail_cache_bytes,
                commit_log,
                is_commit_log_elastic,
                commit_mode: commit_mode(if own.given(COMMIT_POLICY).is_some() { own } else { values }),
                values: own.clone(),
            }
        })
        .collect()
}
