//! Any bytes as JAAS, properties, a network or rules for names.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    millstream::parsers::rules(bytes);
});
