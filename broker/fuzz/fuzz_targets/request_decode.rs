//! Fuzzes request decoding: the header, then the message in the version that the header specifies.

#![no_main]

#[path = "../../../protocol/tests/it/support"]
#[allow(dead_code, reason = "only the tests use the rest")]
mod support {
    pub(crate) mod codec;
}

libfuzzer_sys::fuzz_target!(|frame: &[u8]| support::codec::decode_request(frame));
