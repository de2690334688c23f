//! Checks the pages under `docs/` that are generated from tables in the code.

/// Asserts that `docs/{name}` has the expected content. With `UPDATE_DOCS` set, writes it first.
pub fn check(name: &str, expected: &str) {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, expected).expect("the checkout is writable");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
    assert!(found == expected, "docs/{name} is out of date (UPDATE_DOCS=1 regenerates it): {difference:?}");
}
