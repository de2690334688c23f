//! Any bytes as messages of a login.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    millstream::parsers::login(bytes);
});
