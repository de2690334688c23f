//! Fuzzes the parsers for JAAS, properties, network addresses and principal mapping rules.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    security::parsers::rules(bytes);
});
