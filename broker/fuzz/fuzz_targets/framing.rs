//! Fuzzes the schema id and the message indexes of a record.

#![no_main]

use schema::Format;
use schema::framing::{Frame, Guid};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    Guid::parse(&String::from_utf8_lossy(bytes));
    for header in [None, Some(bytes)] {
        let payload =
            Frame::parse(bytes, header).and_then(|it| it.payload(Format::Protobuf, &mut Vec::new()));
        assert!(payload.is_none_or(|payload| bytes.ends_with(payload)));
    }
});
