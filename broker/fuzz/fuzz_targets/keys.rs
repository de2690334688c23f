//! Any bytes as PEM or a certificate.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    millstream::parsers::keys(bytes);
});
