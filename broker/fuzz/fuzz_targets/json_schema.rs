//! Fuzzes JSON schemas and payloads.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    broker_fuzz::check_format(schema::Format::Json, bytes);
});
