//! Small inputs that stand for deep recursion, much work or large output.

use schema::Format;
use serde_json::{Value, json};

use super::{encode, findings, parse, record, rejection, with_default};
use crate::cases;

/// A union of the records `R0` to `R{last}`, each with `width` fields of the one before.
fn chain(last: usize, width: usize) -> Vec<Value> {
    let link = |index| {
        let field = |it| json!({"name": format!("f{it}"), "type": format!("R{}", index - 1), "default": {}});
        json!({"type": "record", "name": format!("R{index}"), "fields": (0..width).map(field).collect::<Value>()})
    };
    [record("R0", &[])].into_iter().chain((1..=last).map(link)).collect()
}

#[test]
fn recursion_fits_in_a_mebibyte_of_stack() {
    let test = || {
        let list = parse(&record("L", &[json!(["null", "L"])]));
        let payload = |depth: usize| [vec![2; depth - 1], vec![0]].concat();
        let json = list.decode(&[], &payload(100)).unwrap();
        assert_eq!(encode(&list, &json).unwrap(), payload(100));
        assert!(list.validate(&[], &payload(101)).unwrap_err().reason.contains("100 levels"));
        assert!(
            encode(&parse(&with_default(json!("D"), json!({}))), "{}").unwrap_err().contains("100 levels")
        );

        let arrays = |depth| (0..depth).fold(json!("int"), |it, _| json!({"type": "array", "items": it}));
        assert_eq!(
            parse(&arrays(100)).decode(&[], &[vec![2; 101], vec![0; 100]].concat()).unwrap().len(),
            201
        );
        assert!(rejection(&arrays(101)).contains("100 levels"));

        let deep =
            cases::parse(Format::Avro, "\"R999\"", &[("R", &json!(chain(999, 1)).to_string())]).unwrap();
        assert_eq!(deep.formatted_text("resolved"), None);
        assert_eq!(findings(&deep, &deep), ["SCHEMA_TOO_COMPLEX"]);
        for last in [98, 999] {
            assert!(rejection(&chain(last, 1).into_iter().rev().collect()).contains("100 levels"));
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}

#[test]
fn values_without_bytes_are_limited() {
    let nulls = parse(&json!({"type": "array", "items": "null"}));
    assert!(nulls.validate(&[], b"\xfe\xff\xff\xff\xff\x7f\0").unwrap_err().reason.contains("per byte"));
    let doubling = parse(&json!(chain(60, 2)));
    assert!(doubling.validate(&[], &[120]).unwrap_err().reason.contains("per byte"));
    assert!(encode(&doubling, r#"{"R60":{}}"#).unwrap_err().contains("too large"));
    assert!(findings(&doubling, &doubling).is_empty());
}

#[test]
fn decoded_text_is_limited() {
    let item = json!({"type": "record", "name": "R", "fields": [{"name": "n".repeat(1000), "type": "null"}]});
    let schema = parse(&json!({"type": "array", "items": item}));
    assert!(schema.decode(&[], &[vec![14; 500], vec![0]].concat()).unwrap_err().reason.contains("exceeds"));
}

#[test]
fn backtracking_in_a_default_is_limited() {
    let either = [json!(["A", "B"])];
    let default = (0..60).fold(json!(1), |it, _| json!({ "f0": it }));
    let schema = with_default(json!([record("A", &either), record("B", &either)]), default);
    assert!(rejection(&schema).contains("too complex"));
}
