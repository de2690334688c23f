//! Describes Millstream's own settings as read-only broker configs, with the values that are in effect. A
//! core's settings are named `core.N.name`. The synonyms show what was configured.

use cluster::metadata::configs::DescribedSynonym;
use cluster::metadata::{DescribedConfig, Source};
use reactor::topology::format_cpu_list;
use reactor::{Kind, Layout};
use settings::setting::Setting;

use crate::Config;
use crate::broker_settings::AUTHORIZER_SETTINGS;
use crate::own_settings::{self, OWN_SETTINGS, PLUGIN_SETTINGS};
use crate::values::Values;

/// Whether `name` is the described name of one of Millstream's own settings.
pub fn is_own(name: &str) -> bool {
    let of_core = name.strip_prefix("core.").and_then(|rest| rest.split_once('.'));
    let name = of_core.map_or(name, |(_, name)| name);
    own_settings::find(name).is_some() && !AUTHORIZER_SETTINGS.contains(&name)
}

pub(super) fn describe(config: &Config, layout: &Layout, cluster_id: &str) -> Vec<DescribedConfig> {
    let of_plugins = plugin_settings().filter(|_| config.tiering.is_some());
    let of_node = node_settings().chain(of_plugins).map(|it| node_setting(it, config, layout, cluster_id));
    let of_cores = core_settings(config).map(|(core, it)| core_setting(it, config, layout, core));
    of_node.chain(of_cores).collect()
}

/// Describes the values as they were configured, whatever a broker would make of them.
pub(super) fn describe_configured(config: &Config) -> Vec<DescribedConfig> {
    let of_node = node_settings().chain(plugin_settings()).map(|it| configured_for_node(it, config));
    of_node.chain(core_settings(config).map(|(core, it)| configured_for_core(it, config, core))).collect()
}

fn node_settings() -> impl Iterator<Item = &'static Setting> {
    OWN_SETTINGS.iter().filter(|own| !own.only_per_core && is_own(own.setting.name)).map(|own| &own.setting)
}

fn plugin_settings() -> impl Iterator<Item = &'static Setting> {
    PLUGIN_SETTINGS.iter().map(|own| &own.setting)
}

fn core_settings(config: &Config) -> impl Iterator<Item = (usize, &'static Setting)> {
    let per_core = |core| OWN_SETTINGS.iter().filter(|own| own.per_core).map(move |own| (core, &own.setting));
    (0..config.cores.len()).flat_map(per_core)
}

fn node_setting(setting: &Setting, config: &Config, layout: &Layout, cluster_id: &str) -> DescribedConfig {
    let mut line = configured_for_node(setting, config);
    line.value = match setting.name {
        "cluster_id" => Some(cluster_id.to_owned()),
        "schema_registry" => Some(config.schema_registry.is_enabled.to_string()),
        "reserve_bytes" => Some(config.reserve_bytes.to_string()),
        "cores" => Some(config.cores.len().to_string()),
        "reactor" => Some(if layout.kind == Kind::Ring { "ring" } else { "portable" }.to_owned()),
        "helper_cpus" => (!layout.pinned_cpus.is_empty()).then(|| format_cpu_list(&config.helper_cpus)),
        "pinning" => Some(if layout.pinned_cpus.is_empty() { "off" } else { "on" }.to_owned()),
        name => fitted_size(name, config).map(|it| it.to_string()).or(line.value),
    };
    line
}

/// The node's sizes that follow the memory limit.
fn fitted_size(name: &str, config: &Config) -> Option<usize> {
    match name {
        "memory_bytes" => Some(config.memory.limit_bytes),
        "gateway_memory_bytes" => Some(config.gateways.first()?.limits.memory_bytes),
        "tier_upload_bytes" => Some(config.tiering.as_ref()?.upload_bytes),
        _ if config.values.given(name).is_some() => None,
        "tail_cache_bytes" => Some(config.memory_bytes_per_core()),
        "rsm.config.fetch.chunk.cache.size" => Some(config.tiering.as_ref()?.chunk_cache_bytes),
        "rsm.config.fetch.indexes.cache.size" => Some(config.tiering.as_ref()?.index_cache_bytes),
        _ => None,
    }
}

fn core_setting(setting: &Setting, config: &Config, layout: &Layout, core: usize) -> DescribedConfig {
    let mut line = configured_for_core(setting, config, core);
    let is_portable = layout.kind != Kind::Ring;
    line.value = match setting.name {
        "cpu" => layout.pinned_cpus.get(core).map(usize::to_string),
        "commit_log_bytes" if config.commit_log_limits(core).is_none() => Some("0".to_owned()),
        // The portable reactor does not poll, schedule by shares or register buffers.
        "spin_us" | "napi_busy_poll_us" if is_portable => Some("0".to_owned()),
        "napi_busy_poll_us" => Some(config.cores[core].napi_busy_poll_us.to_string()),
        "append_shares" | "read_shares" | "background_shares" | "registered_buffer_bytes" if is_portable => {
            None
        }
        "registered_buffer_bytes" => Some(config.cores[core].plan.registered_bytes.to_string()),
        "unwritten_bytes" => Some(config.cores[core].commit_log.unwritten_bytes.to_string()),
        "tail_cache_bytes" if config.tail_cache_bytes(core).is_none() => {
            Some(config.memory_bytes_per_core().to_string())
        }
        _ => line.value,
    };
    line
}

fn configured_for_node(setting: &Setting, config: &Config) -> DescribedConfig {
    configured(setting, setting.name, &[(setting.name, &config.values)])
}

fn configured_for_core(setting: &Setting, config: &Config, core: usize) -> DescribedConfig {
    let name = format!("core.{core}.{}", setting.name);
    configured(setting, &name, &[(name.as_str(), &config.cores[core].values), (setting.name, &config.values)])
}

/// Describes the value that was configured. `layers` has the highest precedence first, and gives the name of
/// the setting in each.
fn configured(setting: &Setting, name: &str, layers: &[(&str, &Values)]) -> DescribedConfig {
    let is_sensitive = setting.kind.is_sensitive();
    let synonym = |name: &str, value: String, source| DescribedSynonym {
        name: name.to_owned(),
        value: (!is_sensitive).then_some(value),
        source,
    };
    let given = layers.iter().filter_map(|(name, values)| {
        Some(synonym(name, values.given(setting.name)?.value.to_string(), Source::Static))
    });
    let default = setting.default_text().map(|text| synonym(setting.name, text.to_owned(), Source::Default));
    let synonyms: Vec<_> = given.chain(default).collect();
    DescribedConfig {
        name: name.to_owned(),
        value: synonyms.first().and_then(|nearest| nearest.value.clone()),
        source: synonyms.first().map_or(Source::Default, |nearest| nearest.source),
        kind: Some(setting.kind),
        is_sensitive,
        is_read_only: true,
        synonyms,
        doc: setting.doc,
    }
}
