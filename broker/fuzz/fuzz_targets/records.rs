//! Fuzzes the handling of decrypted TLS records.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    security::parsers::records(bytes);
});
