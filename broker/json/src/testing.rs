//! Hostile input for the tests of crates that parse JSON.

pub const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// An object with one string, which overflows the stack of a parser that follows the reserved key repeatedly.
pub fn stack_overflow() -> String {
    let embed = |text: &str| {
        format!(r#"{{"{RESERVED_KEY}":"{}"}}"#, text.replace('\\', r"\u005c").replace('"', r"\u0022"))
    };
    (0..100).fold(embed("0"), |text, _| embed(&("[".repeat(120) + &text)))
}
