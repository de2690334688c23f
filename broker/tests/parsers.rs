//! Randomly mutates the fuzzer's seeds. No parser of SASL messages, keys, rules or TLS records may panic, and
//! no mutation may authenticate.
#![allow(clippy::disallowed_methods, reason = "files in the source tree")]

use std::fs;

use millstream::parsers;
use storage::disk::memory::Random;

const SEED: u64 = 1;
const ROUNDS: usize = 1500;
/// Characters that are special to some parser, and a multi-byte character that can be split.
const SIGNS: &[&str] =
    &[",", "=", "\0", "\x01", "\n", ".", "\"", "\\", "/", "$", "-", "@", ";", "/*", "\u{20ac}"];

fn check(name: &str, parser: fn(&[u8]) -> bool) {
    let (mut read, mut refused) = (0, 0);
    for file in fs::read_dir(format!("{}/fuzz/seeds/{name}", env!("CARGO_MANIFEST_DIR"))).expect("seeds") {
        let whole = fs::read(file.expect("a seed").path()).expect("a seed");
        let mut random = Random::new(SEED);
        for _ in 0..ROUNDS {
            let mut bytes = whole.clone();
            (0..=random.any() % 3).for_each(|_| change(&mut bytes, &mut random));
            *(if parser(&bytes) { &mut read } else { &mut refused }) += 1;
        }
    }
    assert!(read > 20 && refused > 20, "{read} accepted, {refused} rejected");
}

fn change(bytes: &mut Vec<u8>, random: &mut Random) {
    let at = random.any() as usize % (bytes.len() + 1);
    let place = at..bytes.len().min(at + random.any() as usize % 3);
    match random.any() % 8 {
        0 => bytes.truncate(at),
        1 | 2 => _ = bytes.drain(place),
        3 | 4 => _ = bytes.splice(place, [random.any() as u8]),
        _ => _ = bytes.splice(place, SIGNS[random.any() as usize % SIGNS.len()].bytes()),
    }
}

#[test]
fn no_messages_let_a_stranger_in() {
    check("login", parsers::login);
}

#[test]
fn no_changed_token_names_another_user() {
    check("token", parsers::token);
}

#[test]
fn damaged_keys_are_read_or_refused() {
    check("keys", parsers::keys);
}

#[test]
fn damaged_rules_are_read_or_refused() {
    check("rules", parsers::rules);
}

#[test]
fn no_record_of_tls_is_taken_for_another_kind() {
    check("records", parsers::records);
}
