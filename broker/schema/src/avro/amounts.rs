//! Tells an amount that was written as text from a decimal's bytes, which the standard notation also writes
//! as a string. Bytes that look like an amount are printed with an escaped digit, as in `"\u0031.5"`. That is
//! the same string to any JSON parser, and no JSON library writes it. Other escapes prove nothing: Python
//! escapes `£`, and .NET `+`.

use std::collections::BTreeSet;
use std::ptr;

use super::decimal::Numeral;
use crate::json_text::{Item, Json, Quoted};

/// Whether a text has digits, and otherwise only what accompanies an amount.
pub(super) fn is_amount(text: &str) -> bool {
    if !text.contains(|it: char| it.is_ascii_digit()) {
        return false;
    }
    let is_symbol = |it: char| it.is_ascii_digit() || it.is_ascii_whitespace() || SYMBOLS.contains(it);
    let number = text.trim_matches(|it: char| !it.is_ascii_digit());
    // Letters name a currency, unless they are between the digits.
    text.chars().all(|it| is_symbol(it) || it.is_ascii_alphabetic())
        && (number.chars().all(is_symbol) || Numeral::parse(number).is_some())
}

/// Quotes an amount, and escapes its first digit.
pub(super) fn escape(amount: &str) -> String {
    let mut json = Quoted(amount).to_string();
    // Invariant: no character of an amount has an escape with digits.
    assert!(!json.contains("\\u"), "{json} is not an amount");
    let digit = json.find(|it: char| it.is_ascii_digit()).expect("an amount has digits");
    json.insert_str(digit, DIGIT_ESCAPE);
    json
}

/// The strings of a tree that were written with an escaped digit. They are known by their addresses, because
/// an equal string elsewhere may lack the escape.
#[derive(Default)]
pub(super) struct EscapedStrings(BTreeSet<*const Json>);

impl EscapedStrings {
    /// `value` was made from `source`, and must not move afterwards.
    pub(super) fn find(source: Item<'_>, value: &Json) -> Self {
        let mut found = Self::default();
        if has_escaped_digit(source.text()) {
            found.visit(source, value);
        }
        found
    }

    pub(super) fn contains(&self, value: &Json) -> bool {
        self.0.contains(&ptr::from_ref(value))
    }

    fn visit(&mut self, source: Item<'_>, value: &Json) {
        match value {
            Json::String(_) if has_escaped_digit(source.text()) => {
                self.0.insert(ptr::from_ref(value));
            }
            Json::Array(items) => {
                source.children().zip(items).for_each(|(source, it)| self.visit(source, it))
            }
            Json::Object(members) => {
                for ((_, source), (_, value)) in source.unique_members().into_iter().zip(members) {
                    self.visit(source, value);
                }
            }
            _ => {}
        }
    }
}

fn has_escaped_digit(json: &str) -> bool {
    json.split(DIGIT_ESCAPE).skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
}

/// Separators, signs and currencies. Those beyond U+00FF, such as `€`, are never taken for bytes.
const SYMBOLS: &str = ".,'_\u{a0}+-()/%$¢£¤¥";
/// Followed by a digit, this is that digit's escape.
const DIGIT_ESCAPE: &str = "\\u003";
