//! Fuzzes request decoding: the header, then the message in the version that the header specifies.

#![no_main]

#[path = "../../tests/every_message/codec.rs"]
mod codec;

libfuzzer_sys::fuzz_target!(|frame: &[u8]| codec::decode_request(frame));
