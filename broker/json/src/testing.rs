//! Hostile input for the tests of crates that parse JSON.

pub use crate::reserved_key::RESERVED_KEY;

/// An object with one string, which overflows the stack if it is read as a `serde_json::Value`.
pub fn stack_overflow() -> String {
    let embed = |text: &str| {
        format!(r#"{{"{RESERVED_KEY}":"{}"}}"#, text.replace('\\', r"\u005c").replace('"', r"\u0022"))
    };
    (0..100).fold(embed("0"), |text, _| embed(&("[".repeat(120) + &text)))
}
