//! Fuzzes the schema registry with lines of the form `RECORD KEY [VALUE]` or `METHOD TARGET [BODY]`.

#![no_main]

use registry::{Environment, Registry, Request};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut registry = Registry::default();
    let cancellation = &schema::Cancellation::never();
    let environment = Environment { cluster_id: "", permits: &|_, _| true, cancellation };
    for line in bytes.split(|byte| *byte == b'\n') {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let (Some(first), Some(second), rest) = (words.next(), words.next(), words.next()) else { continue };
        let [method, target] = [first, second].map(String::from_utf8_lossy);
        if method == "RECORD" {
            registry.apply(second, rest, 0);
        } else if let Ok(request) = Request::parse(&method, &target) {
            for record in registry.decide(&request, rest.unwrap_or_default(), &environment).records {
                assert!(registry.apply(&record.key, record.value.as_deref(), 0), "{record:?} is unreadable");
            }
        }
    }
});
