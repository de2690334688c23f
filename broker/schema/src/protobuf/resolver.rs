//! Resolves the names that a file uses, among its own definitions and those of the files before it.

use std::collections::HashMap;

use super::ast::{Assignment, FieldType, File, Message, NAME_BYTES_MAX, OptionName, Reference, qualify};
use crate::error::SchemaError;
use crate::source::Origin;

#[derive(Default)]
pub(super) struct Resolver {
    symbols: HashMap<String, Symbol>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Symbol {
    Message,
    Enum,
    Extension,
}

impl Resolver {
    pub(super) fn add(&mut self, file: &mut File, origin: Origin) -> Result<(), SchemaError> {
        self.declare_children(&file.package.name, &file.package, origin)?;
        self.resolve_message("", &mut file.package)?;
        let scope = &file.package.name;
        for service in &mut file.services {
            self.resolve_options(scope, &mut service.options);
            for method in &mut service.methods {
                self.resolve_options(scope, &mut method.options);
                self.require(scope, &mut method.request.message, &[Symbol::Message])?;
                self.require(scope, &mut method.response.message, &[Symbol::Message])?;
            }
        }
        Ok(())
    }

    fn declare_children(&mut self, scope: &str, parent: &Message, origin: Origin) -> Result<(), SchemaError> {
        for child in parent.children() {
            let name = qualify(scope, &child.name);
            self.declare(&name, Symbol::Message, origin)?;
            self.declare_children(&name, &child, origin)?;
        }
        for enumeration in &parent.enums {
            self.declare(&qualify(scope, &enumeration.name), Symbol::Enum, origin)?;
        }
        let mut extensions = parent.extends.iter().flat_map(|it| &it.fields);
        extensions.try_for_each(|field| self.declare(&qualify(scope, &field.name), Symbol::Extension, origin))
    }

    fn declare(&mut self, name: &str, symbol: Symbol, origin: Origin) -> Result<(), SchemaError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(SchemaError(format!("the full name {name:.40}... exceeds {NAME_BYTES_MAX} bytes")));
        }
        match self.symbols.insert(name.to_owned(), symbol) {
            Some(old) if old != symbol || origin == Origin::New => {
                Err(SchemaError(format!("{name} is defined twice")))
            }
            _ => Ok(()),
        }
    }

    fn resolve_message(&self, parent: &str, message: &mut Message) -> Result<(), SchemaError> {
        let scope = qualify(parent, &message.name);
        message.visit_options(|options| self.resolve_options(&scope, options));
        message.declared_fields_mut().try_for_each(|field| self.resolve_type(&scope, &mut field.kind))?;
        for extend in &mut message.extends {
            self.require(&scope, &mut extend.extendee, &[Symbol::Message])?;
        }
        message.messages.iter_mut().try_for_each(|nested| self.resolve_message(&scope, nested))
    }

    fn resolve_type(&self, scope: &str, kind: &mut FieldType) -> Result<(), SchemaError> {
        match kind {
            FieldType::Scalar(_) => Ok(()),
            FieldType::Named(name) => self.require(scope, name, &[Symbol::Message, Symbol::Enum]),
            FieldType::Map(types) => types.iter_mut().try_for_each(|it| self.resolve_type(scope, it)),
            FieldType::Group(group) => self.resolve_message(scope, group),
        }
    }

    /// An undefined option keeps its name, since it has no effect on payloads.
    fn resolve_options(&self, scope: &str, options: &mut [Assignment]) {
        for part in options.iter_mut().flat_map(|option| &mut option.name) {
            if let OptionName::Extension(name) = part
                && let Some((full_name, _)) = self.find(scope, &name.written, &[Symbol::Extension])
            {
                name.full_name = full_name;
            }
        }
    }

    fn require(&self, scope: &str, name: &mut Reference, wanted: &[Symbol]) -> Result<(), SchemaError> {
        let Some((full_name, symbol)) = self.find(scope, &name.written, wanted) else {
            let place = if scope.is_empty() { "the schema" } else { scope };
            return Err(SchemaError(format!("{place} uses the type {}, which is not defined", name.written)));
        };
        (name.full_name, name.is_enum) = (full_name, symbol == Symbol::Enum);
        Ok(())
    }

    /// Searches from the innermost scope outwards.
    fn find(&self, scope: &str, name: &str, wanted: &[Symbol]) -> Option<(String, Symbol)> {
        let (scope, name) = name.strip_prefix('.').map_or((scope, name), |name| ("", name));
        let outer = scope.rmatch_indices('.').map(|(at, _)| &scope[..at]);
        [scope].into_iter().chain(outer).chain([""]).find_map(|scope| {
            let full_name = qualify(scope, name);
            self.symbols.get(&full_name).filter(|it| wanted.contains(it)).map(|it| (full_name, *it))
        })
    }
}
