//! Fuzzes the parsers for signed tokens and their keys.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    security::parsers::token(bytes);
});
