//! Fuzzes the parser for filter expressions.

#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = client::expression::Expression::parse(text);
});
