//! Assembles the documents of the support bundle. No file, environment variable or error text is copied into
//! it, and settings pass through `config::disclosure`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use cli::failure::Failure;
use cli::live_state::{BrokerState, ConnectionFlags, LiveState, Missing};
use client::admin::Setting;
use config::Config;
use config::disclosure::{self, Disclosed};
use serde::Serialize;
use serde_json::{Value, json};
use tuning::doctor::{Bundle, Facts, Listing, Redaction};
use tuning::system::System;

type Settings = BTreeMap<String, Disclosed>;

pub(super) struct SupportBundle {
    path: PathBuf,
}

/// The settings whose values also appear in the cluster's status or in the findings.
const REPEATED: [&str; 4] = ["cluster_id", "log.dirs", "log.dir", "metadata.log.dir"];

impl SupportBundle {
    /// Fails early if the file cannot be created. It is created again at the end, so that an interrupted
    /// command leaves no empty file.
    pub(super) fn reserve(path: Option<PathBuf>) -> Result<Self, Failure> {
        let path = path.unwrap_or_else(|| format!("millstream-bundle-{}.tar.gz", now_ms() / 1000).into());
        let bundle = Self { path };
        bundle.create()?;
        Ok(bundle)
    }

    /// Returns the archive's path. `config` is `None` if the configuration is invalid.
    pub(super) fn write(
        &self,
        report: &impl Serialize,
        system: &System,
        facts: &Facts,
        config: Option<&Config>,
        connection: &ConnectionFlags,
    ) -> Result<String, Failure> {
        let local = config.map(disclosure::settings).unwrap_or_default();
        let mut secrets = config.map(|config| config.provided.texts.clone()).unwrap_or_default();
        let configuration = config.map(|_| json!(local)).ok_or("the configuration is invalid".to_owned());
        let listings: Vec<_> = facts.responsive_data_dirs().map(|dir| Listing::of(system, dir)).collect();
        let live = LiveState::collect(connection).map(|live| {
            secrets.extend(live.brokers.iter().flat_map(|broker| possibly_provided(broker, &local)));
            let brokers: Vec<_> = live.brokers.iter().map(|broker| broker_document(broker, &local)).collect();
            json!({ "status": or_missing(live.status), "brokers": brokers })
        });
        let documents = vec![
            ("about", json!({ "millstream": server::version::VERSION, "created_ms": now_ms() })),
            ("findings", json!(report)),
            ("system", json!(facts)),
            ("configuration", or_missing(configuration)),
            ("directories", json!(listings)),
            ("cluster", or_missing(live)),
        ];
        let written = self.create()?.write(documents, &Redaction::new(secrets));
        let path = self.path.display().to_string();
        written.map_err(|error| Failure::failed(format!("cannot write {path}: {error}")))?;
        Ok(path)
    }

    fn create(&self) -> Result<Bundle, Failure> {
        let path = self.path.display();
        Bundle::create(&self.path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => {
                Failure::usage(format!("{path} exists, and a bundle overwrites nothing"))
                    .hint("name a new file after --bundle; a configuration file goes before it")
            }
            _ => Failure::failed(format!("cannot create {path}: {error}")),
        })
    }
}

fn broker_document(broker: &BrokerState, local: &Settings) -> Value {
    let settings = broker.settings.as_ref().map_err(Clone::clone).map(|settings| {
        let has_providers = has_providers(settings);
        let disclose = |setting: &Setting| {
            let may_be_provided = has_providers && is_unconfirmed(setting, local);
            let mut it =
                Disclosed::new(&setting.name, setting.value.clone(), setting.source_name(), may_be_provided);
            it.is_withheld |= setting.is_sensitive && !setting.is_default();
            (setting.name.clone(), it)
        };
        json!(settings.iter().map(disclose).collect::<Settings>())
    });
    json!({
        "id": broker.id,
        "settings": or_missing(settings),
        "activity": or_missing(broker.activity.clone()),
        "slow_requests": or_missing(broker.slow_requests.clone()),
        "core_events": or_missing(broker.core_events.clone()),
    })
}

/// Returns the texts that may come from a broker's config providers, and may appear outside its settings.
fn possibly_provided(broker: &BrokerState, local: &Settings) -> Vec<String> {
    let settings = broker.settings.as_deref().ok();
    if settings.is_some_and(|settings| !has_providers(settings)) {
        return Vec::new();
    }
    let repeated = settings.into_iter().flatten().filter(|it| REPEATED.contains(&it.name.as_str()));
    let values = repeated.filter(|it| is_unconfirmed(it, local)).filter_map(|it| it.value.as_deref());
    let parts = values.flat_map(|value| value.split(',')).map(|part| part.trim_end_matches('/'));
    let published = [Some(broker.address.as_str()), broker.rack.as_deref()].into_iter().flatten();
    let is_disclosed =
        |text: &str| local.values().filter_map(|it| it.value.as_ref()).any(|it| it.contains(text));
    parts.chain(published).filter(|text| !is_disclosed(text)).map(str::to_owned).collect()
}

fn has_providers(settings: &[Setting]) -> bool {
    settings
        .iter()
        .any(|it| it.name == "config.providers" && it.value.as_ref().is_some_and(|it| !it.is_empty()))
}

/// A broker does not reveal which of its static values came from providers. Only the same value in the local
/// configuration shows that one did not.
fn is_unconfirmed(setting: &Setting, local: &Settings) -> bool {
    let is_static = setting.source_name() == "broker, static";
    is_static && local.get(&setting.name).is_none_or(|it| it.value != setting.value)
}

fn or_missing(document: Result<Value, Missing>) -> Value {
    document.unwrap_or_else(|why| json!({ "missing": why }))
}

#[allow(clippy::disallowed_methods, reason = "commands run without a reactor")]
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}
