use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{from_slice, from_str, from_value, json};

use super::testing::{RESERVED_KEY, stack_overflow};
use super::*;

/// The reserved key, with none, each one and all of its characters escaped.
fn spellings() -> Vec<String> {
    let key = RESERVED_KEY;
    let one = key.bytes().enumerate().map(|(at, it)| format!(r"{}\u{it:04X}{}", &key[..at], &key[at + 1..]));
    one.chain([key.to_owned(), key.bytes().map(|it| format!(r"\u{it:04x}")).collect()]).collect()
}

fn embed(key: &str, document: &str) -> String {
    format!("{{ \"{key}\"\r\n:\t{} }}", json!(document))
}

#[test]
fn the_reserved_key_is_read_like_any_other() {
    for key in spellings() {
        let text = embed(&key, "[1]");
        let expected = json!({RESERVED_KEY: "[1]"});
        assert_eq!(from_str::<Value>(&text).unwrap(), json!([1]), "the key is no longer reserved");
        assert_eq!(value(text.as_bytes()).unwrap(), expected);
        assert_eq!(from_str::<Literal>(&text).unwrap().0, expected);
        assert_eq!(from_value::<Literal>(expected.clone()).unwrap().0, expected);
    }
    assert!(value(stack_overflow().as_bytes()).unwrap()[RESERVED_KEY].is_string());
}

#[test]
fn a_document_that_mentions_the_key_is_unchanged_or_refused() {
    let key = RESERVED_KEY;
    for (document, is_raw_value) in [
        (json!([key, "\n", {key: 1}, {key: key}, {key: {key: "\""}}]), false),
        (json!({key: json!({key: 1}).to_string()}), false),
        (json!({"#": key, key: "[1]"}), true),
        (json!({"$ref": stack_overflow()}), true),
    ] {
        let text = document.to_string();
        assert_eq!(from_str::<&RawValue>(&text).ok().map(RawValue::get), is_raw_value.then_some(&*text));
        assert_eq!(value(text.as_bytes()).unwrap(), document);
    }
}

#[test]
fn no_type_restarts_the_parser_twice() {
    let twice = |key: &String| [embed(key, &embed(RESERVED_KEY, "0")), embed(RESERVED_KEY, &embed(key, "0"))];
    for document in spellings().iter().flat_map(twice).chain([stack_overflow()]) {
        type Typed = BTreeMap<String, Vec<Value>>;
        let text = format!(r#"{{"$a":["\u0024",{document}]}}"#);
        for result in [
            from_str::<Typed>(&text),
            from_slice(text.as_bytes()),
            from_slice(&text.as_bytes()[..text.len() - 3]),
            from_value(value(text.as_bytes()).unwrap()),
        ] {
            assert!(result.unwrap_err().to_string().contains("unsupported nesting of RawValue"), "{text}");
        }
    }
}

#[test]
fn values_and_errors_are_those_of_serde_json() {
    let valid =
        r#"{"a": [null, true, -1, 18446744073709551615, 1.5e3, "\u00e9\n"], "b": {}, "b": {"c": []}}"#;
    let edits =
        (0..valid.len()).flat_map(|at| [valid[..at].to_owned(), valid[..at].to_owned() + &valid[at + 1..]]);
    let outcome = |result: Result<Value>| result.map_err(|error| (error.classify(), error.to_string()));
    for text in edits.chain([valid.to_owned(), format!("{valid} 1"), "1e400".to_owned(), "[".repeat(128)]) {
        assert_eq!(outcome(value(text.as_bytes())), outcome(from_str(&text)));
    }
}

/// Every thread of the broker has twice as much.
#[test]
fn the_deepest_documents_fit_in_a_stack_of_one_mebibyte() {
    let test = || {
        for (open, close) in [("[", "]"), (r#"{"a":"#, "}")] {
            let nest = |depth, inner: &str| open.repeat(depth) + inner + &close.repeat(depth);
            let deepest = value(nest(127, "0").as_bytes()).unwrap();
            assert_eq!(from_value::<Literal>(deepest.clone()).unwrap().0.to_string(), nest(127, "0"));
            assert!(value(nest(128, "0").as_bytes()).is_err());
            let doubled = nest(126, &embed(RESERVED_KEY, &nest(127, "0")));
            assert_eq!(from_str::<Value>(&doubled).unwrap().to_string(), nest(253, "0"));
            assert!(from_str::<Value>(&embed(RESERVED_KEY, &nest(100_000, "0"))).is_err());
            assert!(from_str::<Value>(&nest(126, &stack_overflow())).is_err());
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}
