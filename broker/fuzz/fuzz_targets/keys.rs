//! Fuzzes the PEM and certificate parsers.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    security::parsers::keys(bytes);
});
