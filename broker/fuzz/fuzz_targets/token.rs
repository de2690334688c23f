//! Any bytes as a signed token and its keys.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    millstream::parsers::token(bytes);
});
