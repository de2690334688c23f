//! Randomly mutates the fuzzer's seeds. No parser of SASL messages, keys, rules or TLS records may panic, and
//! no mutation may authenticate.
#![allow(clippy::disallowed_methods, reason = "files in the source tree")]

use std::fs;

use storage::disk::memory::Random;

use crate::parsers;

const SEED: u64 = 1;
const ROUNDS: usize = 1500;
/// Characters that are special to some parser, and a multi-byte character that can be split.
const SPECIAL_TOKENS: &[&str] =
    &[",", "=", "\0", "\x01", "\n", ".", "\"", "\\", "/", "$", "-", "@", ";", "/*", "\u{20ac}"];

fn check(name: &str, parser: fn(&[u8]) -> bool) {
    let (mut accepted, mut rejected) = (0, 0);
    for file in fs::read_dir(format!("{}/../fuzz/seeds/{name}", env!("CARGO_MANIFEST_DIR"))).expect("seeds") {
        let original = fs::read(file.expect("a seed").path()).expect("a seed");
        let mut random = Random::new(SEED);
        for _ in 0..ROUNDS {
            let mut bytes = original.clone();
            (0..=random.any() % 3).for_each(|_| mutate(&mut bytes, &mut random));
            *(if parser(&bytes) { &mut accepted } else { &mut rejected }) += 1;
        }
    }
    assert!(accepted > 20 && rejected > 20, "{accepted} accepted, {rejected} rejected");
}

fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    let at = random.any() as usize % (bytes.len() + 1);
    let range = at..bytes.len().min(at + random.any() as usize % 3);
    match random.any() % 8 {
        0 => bytes.truncate(at),
        1 | 2 => _ = bytes.drain(range),
        3 | 4 => _ = bytes.splice(range, [random.any() as u8]),
        _ => _ = bytes.splice(range, SPECIAL_TOKENS[random.any() as usize % SPECIAL_TOKENS.len()].bytes()),
    }
}

#[test]
#[ignore = "slow"]
fn no_mutated_sasl_message_authenticates() {
    check("sasl", parsers::sasl);
}

#[test]
fn no_changed_token_names_another_user() {
    check("token", parsers::token);
}

#[test]
fn corrupt_keys_are_parsed_or_rejected() {
    check("keys", parsers::keys);
}

#[test]
#[ignore = "slow"]
fn corrupt_rules_are_parsed_or_rejected() {
    check("rules", parsers::rules);
}

#[test]
fn no_tls_record_is_mistaken_for_another_type() {
    check("records", parsers::records);
}
