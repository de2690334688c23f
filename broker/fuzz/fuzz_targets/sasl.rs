//! Fuzzes the handling of SASL authentication messages.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    security::parsers::sasl(bytes);
});
