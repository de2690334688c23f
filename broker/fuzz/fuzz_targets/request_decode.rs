//! Fuzzes request decoding: the header, then the message in the version that the header specifies.

#![no_main]

libfuzzer_sys::fuzz_target!(|frame: &[u8]| test_vectors::codec::decode_request(frame));
