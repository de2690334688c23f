//! Verdicts and their descriptions.

use schema::{Direction, Format, Policy};
use serde_json::json;

use super::{kinds, parse};
use crate::cases;

#[test]
fn verdicts_are_as_recorded() {
    cases::check_compatibility(Format::Json, &cases::fixture("json.jsonl"));
}

#[test]
#[ignore = "needs SCHEMA_CASES"]
fn on_demand_verdicts_agree_with_apicurio() {
    cases::check_compatibility(Format::Json, &cases::external("json-apicurio.jsonl"));
}

#[test]
fn a_finding_names_its_kind_and_path() {
    let schema = |required| parse(&json!({"items": {"properties": {"a": {}}, "required": required}}));
    let (old, new) = (schema(json!(["a"])), schema(json!([])));
    let [found] = &new.incompatibilities(&old, Direction::Forward, Policy::Strict)[..] else { panic!() };
    assert_eq!(found.kind, "REQUIRED_ATTRIBUTE_ADDED");
    assert!(
        found.description.starts_with("At path '#/items/required/a', the old schema requires"),
        "{found:?}"
    );
}

#[test]
fn a_schema_may_loosen_but_not_tighten() {
    let color = json!({"type": "string", "enum": ["red"]});
    let below = |bounds: [u8; 3]| json!({"anyOf": bounds.map(|it| json!({"maximum": it}))});
    for (tight, loose, kind) in [
        (json!({"multipleOf": 0.3}), json!({"multipleOf": 0.1}), "MULTIPLE_OF_EXPANDED"),
        (json!({"maximum": u64::MAX - 1}), json!({"maximum": u64::MAX}), "MAXIMUM_DECREASED"),
        (json!({"enum": [[1.0]]}), json!({"enum": [2, [1]]}), "ENUM_ARRAY_NARROWED"),
        (color.clone(), json!({"oneOf": [{"type": "null"}, color]}), "TYPE_CHANGED"),
        (json!({"type": "array", "items": color}), json!({"type": "array"}), "TYPE_CHANGED"),
        // The first guess pairs the wrong branches.
        (below([1, 3, 5]), below([4, 6, 2]), "COMBINED_TYPE_SUBSCHEMAS_CHANGED"),
    ] {
        assert_eq!(kinds(&parse(&tight), &parse(&loose)).first(), None, "{tight}");
        assert_eq!(kinds(&parse(&loose), &parse(&tight)).first(), Some(&kind), "{tight}");
    }
}

#[test]
fn the_lenient_policy_frees_only_optional_properties() {
    for is_open in [true, false] {
        let object = |properties, required: &[&str]| {
            parse(&json!({"properties": properties, "required": required, "additionalProperties": is_open}))
        };
        let old = object(json!({"a": {"type": "string"}}), &[]);
        for (name, required, expected) in [("b", &[][..], true), ("b", &["b"], false), ("a", &[], false)] {
            let new = object(json!({name: {"type": "null"}}), required);
            assert!(!kinds(&old, &new).is_empty());
            assert_eq!(
                new.incompatibilities(&old, Direction::Backward, Policy::Lenient).is_empty(),
                expected
            );
        }
    }
}
