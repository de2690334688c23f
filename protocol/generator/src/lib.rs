//! Generates Rust from message schemas, for the build script of `messages`.
//!
//! `schema` parses the text form of Kafka's message definitions; `rust` emits one module per message.

mod rust;
mod schema;

pub use rust::snake_case;

/// Returns the code of all messages, given the name and the text of each schema file.
pub fn generate(schemas: &[(String, String)]) -> Result<String, String> {
    let mut messages = Vec::new();
    for (name, text) in schemas {
        messages.extend(schema::parse(name, text)?);
    }
    // APIs that Kafka 4 removed have a name but no versions.
    messages.retain(|message| !message.versions.is_empty());
    messages.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(pair) = messages.windows(2).find(|pair| pair[0].name == pair[1].name) {
        return Err(format!("{} is defined twice", pair[0].name));
    }
    let modules: Result<String, String> = messages.iter().map(rust::module).collect();
    Ok(modules? + &rust::list_macro(&messages))
}
