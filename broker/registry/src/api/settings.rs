//! Reads and changes the config and the mode of a subject or context.

use serde::{Deserialize, Serialize};

use super::call::{Call, subject_not_found};
use super::deletion;
use crate::config::{Config, Mode, ModeValue};
use crate::json::{self, nullable};
use crate::permission::Operation;
use crate::record::Key;
use crate::response::{Code, Response, Result};
use crate::rules::RuleSet;
use crate::subject::Subject;
use crate::transaction::Transaction;

/// The body and the response of a PUT, in which the level has another name.
#[derive(Serialize, Deserialize)]
struct ConfigUpdate {
    #[serde(flatten)]
    config: Config,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility: Option<String>,
}

#[derive(Deserialize)]
struct ModeUpdate {
    #[serde(default, deserialize_with = "nullable")]
    mode: String,
}

pub(super) fn get_config(call: &Call<'_>, scope: &Subject) -> Result {
    if inherits(call, scope) {
        return Ok(config_response(call, scope, call.registry.config(scope)));
    }
    let own = call.registry.configs.get(scope).cloned().ok_or_else(|| {
        Code::ConfigNotFound
            .with(format!("Subject '{scope}' does not have subject-level compatibility configured"))
    })?;
    Ok(config_response(call, scope, own))
}

pub(super) fn put_config(call: &Call<'_>, transaction: &mut Transaction, scope: &Subject) -> Result {
    scope.validate()?;
    let update: ConfigUpdate = call.parse_body()?;
    let changes = validate_config(&update)?;
    call.require_writable(scope)?;
    if let Some(alias) = changes.alias.as_deref().filter(|it| !it.is_empty()) {
        let target = scope.resolve(alias);
        if scope.is_context() || target.is_context() {
            return Err(Code::InvalidSubject.with("An alias and its target must be subjects"));
        }
        target.validate()?;
        call.environment.require(Operation::Read.on(&target))?;
    }
    let mut config = changes.or(call.registry.configs.get(scope).cloned().unwrap_or_default());
    config.alias.take_if(|it| it.is_empty());
    config.compatibility_group.take_if(|it| it.is_empty());
    transaction.put(&Key::Config(scope.clone()), &config);
    Ok(Response::json(&update))
}

pub(super) fn delete_config(call: &Call<'_>, transaction: &mut Transaction, scope: &Subject) -> Result {
    call.require_writable(scope)?;
    let own = call.registry.configs.get(scope);
    match own {
        Some(_) => transaction.remove(&Key::Config(scope.clone())),
        None if scope.is_context() => {}
        None => return Err(subject_not_found(scope)),
    }
    Ok(config_response(call, scope, own.cloned().unwrap_or_default()))
}

pub(super) fn get_mode(call: &Call<'_>, scope: &Subject) -> Result {
    if !inherits(call, scope) && !call.registry.modes.contains_key(scope) {
        return Err(
            Code::ModeNotFound.with(format!("Subject '{scope}' does not have subject-level mode configured"))
        );
    }
    Ok(Response::json(&ModeValue { mode: call.registry.mode(scope) }))
}

pub(super) fn put_mode(call: &Call<'_>, transaction: &mut Transaction, scope: &Subject) -> Result {
    scope.validate()?;
    let mode = json::variant(&call.parse_body::<ModeUpdate>()?.mode).ok_or_else(|| {
        Code::InvalidMode
            .with("Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT")
    })?;
    if mode == Mode::Import {
        // An importer chooses ids, so it could use up the context's, or give a deleted one another meaning.
        if !scope.is_context() {
            call.environment.require(Operation::AlterConfig.on(&scope.context()))?;
        }
        if !call.flag("force") && call.registry.mode(scope) != Mode::Import {
            clear_for_import(call, transaction, scope)?;
        }
    }
    transaction.put(&Key::Mode(scope.clone()), &ModeValue { mode });
    Ok(Response::json(&ModeValue { mode }))
}

pub(super) fn delete_mode(call: &Call<'_>, transaction: &mut Transaction, scope: &Subject) -> Result {
    let modes = &call.registry.modes;
    match modes.get(scope) {
        Some(_) => transaction.remove(&Key::Mode(scope.clone())),
        None if scope.is_context() => {}
        None => return Err(subject_not_found(scope)),
    }
    if call.flag("recursive") {
        for subject in modes.keys().filter(|it| *it != scope && scope.covers(it)) {
            call.environment.require_on(Operation::AlterConfig.on(subject), "a subject of the context")?;
            transaction.remove(&Key::Mode(subject.clone()));
        }
    }
    Ok(Response::json(modes.get(scope).unwrap_or(&ModeValue { mode: call.registry.mode(scope) })))
}

/// Whether a GET returns the value in effect rather than the scope's own.
fn inherits(call: &Call<'_>, scope: &Subject) -> bool {
    call.flag("defaultToGlobal")
        || scope.is_default_context()
        || scope.is_global()
        || call.request.context.as_ref() == Some(scope)
}

/// Clients expect a level in every config.
fn config_response(call: &Call<'_>, scope: &Subject, config: Config) -> Response {
    Response::json(&Config { compatibility_level: Some(call.registry.config(scope).level()), ..config })
}

fn validate_config(update: &ConfigUpdate) -> Result<Config> {
    let mut config = update.config.clone();
    if let Some(name) = &update.compatibility {
        config.compatibility_level = Some(json::variant(name).ok_or_else(|| {
            Code::InvalidConfig.with(
                "Invalid compatibility level. Valid values are NONE, BACKWARD, FORWARD, FULL, \
                 BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE and FULL_TRANSITIVE",
            )
        })?);
    }
    config.compatibility_policy = config.compatibility_policy.map(|it| it.to_ascii_uppercase());
    if config.policy().is_none() {
        return Err(
            Code::InvalidConfig.with("Invalid compatibility policy. Valid values are STRICT and LENIENT")
        );
    }
    config.default_rule_set.iter().chain(&config.override_rule_set).try_for_each(RuleSet::validate)?;
    Ok(config)
}

fn clear_for_import(call: &Call<'_>, transaction: &mut Transaction, scope: &Subject) -> Result<()> {
    let versions = &call.registry.versions;
    if versions.in_scope(scope).any(|it| !it.is_deleted) {
        return Err(
            Code::NotPermitted.with("Cannot import, because subjects exist. Set force=true to import anyway")
        );
    }
    for subject in versions.subjects(scope) {
        call.environment.require_on(Operation::Delete.on(subject), "a soft-deleted subject")?;
    }
    deletion::purge(transaction, scope, &versions.in_scope(scope).collect::<Vec<_>>())?;
    transaction.put(&Key::ClearSubject(scope.clone()), &());
    Ok(())
}
