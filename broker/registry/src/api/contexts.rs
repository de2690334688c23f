//! Lists and deletes contexts. A registration creates them.

use std::collections::BTreeSet;

use super::call::Call;
use crate::record::Key;
use crate::response::{Code, Response, Result};
use crate::subject::Subject;
use crate::transaction::Transaction;

pub(super) fn list(call: &Call<'_>) -> Result {
    let visible = call.registry.contexts.iter().filter(|(name, context)| {
        (context.is_declared && call.environment.may_read(name))
            || call.registry.versions.subjects(name).any(|it| call.environment.may_read(it))
    });
    let names: BTreeSet<&str> = visible.map(|(name, _)| name.context_name()).chain(["."]).collect();
    let prefix = call.request.query.get("contextPrefix").unwrap_or_default();
    call.list(names.into_iter().filter(|name| name.starts_with(prefix)))
}

pub(super) fn delete(call: &Call<'_>, transaction: &mut Transaction, context: &Subject) -> Result {
    call.require_writable(context)?;
    if call.registry.versions.subjects(context).next().is_some() {
        let name = context.context_name();
        return Err(Code::ContextNotEmpty
            .with(format!("Context '{name}' is not empty. Delete its subjects permanently first")));
    }
    if call.registry.context(context).is_declared {
        transaction.remove(&Key::Context(context.clone()));
    }
    Ok(Response::no_content())
}
