//! Which settings' values may leave the machine in a support bundle. This is an allow-list: a new setting
//! that takes free text is withheld until it is added here.

use std::collections::BTreeMap;

use serde::Serialize;
use settings::live_settings::{self, LISTENER_PREFIX};
use settings::setting::{Kind, Setting, Validator};

use super::values::{self, Given, MECHANISMS, Origin};
use super::{Config, broker_settings, own_settings};

/// A setting without anything secret.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Disclosed {
    /// `None` if there is no value, or if it is withheld.
    pub value: Option<String>,
    pub is_withheld: bool,
    pub source: &'static str,
}

/// The settings with free text that holds no credentials. URLs, commands and mapping rules may.
const PLAIN_TEXT: &str = "advertised.listeners authorizer.class.name broker.rack cluster_id compression.type \
    config.providers controller.listener.names controller.quorum.bootstrap.servers controller.quorum.voters \
    cordoned.log.dirs cores early.start.listeners helper_cpus http_listen inter.broker.listener.name \
    listener listener.security.protocol.map listeners log.dir log.dirs metadata.log.dir partitions \
    sasl.enabled.mechanisms sasl.mechanism.controller.protocol sasl.mechanism.inter.broker.protocol \
    security.inter.broker.protocol ssl.cipher.suites ssl.client.auth ssl.enabled.protocols \
    ssl.endpoint.identification.algorithm ssl.keystore.type ssl.protocol ssl.truststore.type \
    gateway_listener rest_listen schema_registry_listen";

impl Disclosed {
    /// `may_be_provided` is whether a config provider may have supplied a part of the value.
    pub fn new(name: &str, value: Option<String>, source: &'static str, may_be_provided: bool) -> Self {
        let is_default = value.as_deref() == find(name).and_then(|setting| setting.default_text());
        let is_withheld = value.is_some() && (may_be_provided || !(is_allowed(name) || is_default));
        Self { value: value.filter(|_| !is_withheld), is_withheld, source }
    }
}

/// Returns every setting of the broker, and those that are set for a listener or a core.
pub fn settings(config: &Config) -> BTreeMap<String, Disclosed> {
    let of_given = |name: String, given: &Given| {
        let is_provided = config.provided.origins.contains(&given.origin);
        let source = if is_provided { "config provider" } else { source_name(&given.origin) };
        let disclosed = Disclosed::new(&name, Some(given.value.to_string()), source, is_provided);
        (name, disclosed)
    };
    let of_default = |name: &str| {
        let value = config.values.value(name).map(|value| value.to_string());
        (name.to_owned(), Disclosed { value, is_withheld: false, source: "default" })
    };
    let unset = values::names().filter(|name| config.values.given(name).is_none());
    let mut all: BTreeMap<_, _> = unset.map(of_default).collect();
    all.extend(config.values.iter().map(|(name, given)| of_given(name.to_owned(), given)));
    all.extend(config.values.scoped().iter().map(|scoped| of_given(scoped.to_string(), scoped.given)));
    for (index, core) in config.cores.iter().enumerate() {
        all.extend(core.values.iter().map(|(name, given)| of_given(format!("core.{index}.{name}"), given)));
    }
    all
}

/// Numbers, booleans and choices are allowed, as is [`PLAIN_TEXT`]. An unknown setting is not.
fn is_allowed(name: &str) -> bool {
    let Some(setting) = find(name) else { return false };
    let is_choice = matches!(
        setting.valid,
        Validator::OneOf(_) | Validator::OneOfAnyCase(_) | Validator::ElementsOneOf { .. }
    );
    match setting.kind {
        Kind::Boolean | Kind::Int | Kind::Short | Kind::Long | Kind::Double => true,
        Kind::String | Kind::List => is_choice || PLAIN_TEXT.split(' ').any(|it| it == setting.name),
        Kind::Class | Kind::Password => false,
    }
}

/// `name` may have the prefix of a core, or of a listener and a SASL mechanism.
fn find(name: &str) -> Option<Setting> {
    let scoped = name.strip_prefix(LISTENER_PREFIX).or_else(|| name.strip_prefix("core."));
    let name = match scoped.and_then(|rest| rest.split_once('.')) {
        Some((_, rest)) => {
            rest.split_once('.').filter(|it| MECHANISMS.contains(&it.0)).map_or(rest, |it| it.1)
        }
        None => name,
    };
    let of_kafka = broker_settings::find(name).map(|row| row.setting);
    of_kafka.or_else(|| own_settings::find(name).map(|own| own.setting)).or_else(|| live_settings::own(name))
}

fn source_name(origin: &Origin) -> &'static str {
    match origin {
        Origin::SingleNode | Origin::Default(_) | Origin::Dev => "default",
        Origin::File { .. } => "file",
        Origin::KafkaVariable(_) | Origin::Environment(_) => "environment",
        Origin::CommandLine(_) => "command line",
        Origin::Running => "dynamic",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_text_is_allowed() {
        let allowed = "num.partitions reactor log.dirs core.3.cpu listener.name.a.ssl.client.auth \
                       listener.name.a.plain.connections.max.reauth.ms";
        let withheld = "sasl.jaas.config listener.name.a.plain.sasl.jaas.config sasl.kerberos.kinit.cmd \
                        sasl.oauthbearer.jwks.endpoint.url plugin.token plugin.num.partitions core.0.token";
        for (names, expected) in [(allowed, true), (withheld, false)] {
            names.split(' ').for_each(|name| assert_eq!(is_allowed(name), expected, "{name}"));
        }
        for row in broker_settings::all().filter(|row| row.setting.kind.is_sensitive()) {
            assert!(!is_allowed(row.setting.name), "{}", row.setting.name);
        }
    }
}
