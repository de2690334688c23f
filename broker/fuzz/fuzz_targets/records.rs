//! Any bytes as decrypted records of TLS.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    millstream::parsers::records(bytes);
});
