//! Verdicts and their descriptions.

use schema::{Direction, Format, Policy};
use serde_json::{Value, json};

use super::{DRAFT_2020, kinds, parse, violation};
use crate::cases;

#[test]
fn verdicts_are_as_recorded() {
    cases::check_compatibility(Format::Json, &cases::fixture("json.jsonl"), &["format added, backward"]);
}

#[test]
#[ignore = "needs SCHEMA_CASES"]
fn on_demand_verdicts_agree_with_apicurio() {
    cases::check_compatibility(Format::Json, &cases::external("json-apicurio.jsonl"), &[]);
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

/// Each line has a tight schema, a loose one, and a value that only the latter accepts.
const UNANALYZED: &str = r##"
{"type":"array","contains":{"const":1}} {"type":"array"} [2]
{"contains":{"type":"integer"}} {"contains":{"type":"number"}} [0.5]
{"contains":{"minimum":1}} {} []
{"contains":{"type":"string","minLength":1}} {"contains":{"minLength":1}} [1]
{"contains":{},"minContains":2} {"contains":{}} [1]
{"contains":{},"maxContains":1} {"contains":{},"maxContains":2} [1,2]
{"contains":{},"minContains":0,"maxContains":1} {"contains":{"const":1},"minContains":0,"maxContains":1} [1,2]
{"type":["array","null"],"contains":{"const":1}} {"anyOf":[{"type":"null"},{"type":"array"}]} []
{"type":"object","propertyNames":{"maxLength":1}} {"type":"object"} {"ab":1}
{"propertyNames":{"maxLength":1}} {"propertyNames":{"type":"string","maxLength":2}} {"ab":1}
{"type":"object","patternProperties":{"^a":{"type":"string"}}} {"type":"object"} {"a":1}
{"patternProperties":{"a":{"required":["b"]}}} {"patternProperties":{"a":{"required":[]}}} {"a":{}}
{"patternProperties":{"^s_":{"type":"string"}},"additionalProperties":false} \
  {"patternProperties":{"^s_":{"type":"string"},"^i_":{"type":"integer"}},"additionalProperties":false} {"i_":1}
{"properties":{"a":{}},"patternProperties":{"a":false},"additionalProperties":false} \
  {"properties":{"a":{}},"additionalProperties":false} {"a":1}
{"if":{"required":["a"]},"then":{"required":["b","c"]}} {"if":{"required":["a"]},"then":{"required":["b"]}} {"a":1,"b":1}
{"if":{"type":"number"},"then":false} {"if":{"type":"integer"},"then":false} 0.5
{"if":{"type":"integer"},"else":false} {"if":{"type":"number"},"else":false} 0.5
{"if":false,"else":{"maximum":1}} {"if":false,"else":{"maximum":2}} 2
{"if":true,"then":{"oneOf":[{"type":"null"},{"type":"integer"}]}} \
  {"if":true,"then":{"oneOf":[{"type":"null"},{"type":"number"}]}} 0.5
{"if":true,"then":{"oneOf":[{"type":"integer"},{"minimum":1}]}} \
  {"if":true,"then":{"anyOf":[{"type":"integer"},{"minimum":1}]}} 1
{"type":"object","unevaluatedProperties":false} {"type":"object"} {"a":1}
{"properties":{},"unevaluatedProperties":false} {"properties":{"a":{"type":"null"}},"unevaluatedProperties":false} {"a":null}
{"allOf":[{"properties":{}}],"unevaluatedProperties":false} \
  {"allOf":[{"properties":{"a":{}}}],"unevaluatedProperties":false} {"a":1}
{"anyOf":[{"properties":{}},true],"unevaluatedProperties":false} \
  {"anyOf":[{"properties":{"a":{}}},true],"unevaluatedProperties":false} {"a":1}
{"unevaluatedItems":{"type":"integer"}} {"unevaluatedItems":{"type":"number"}} [0.5]
{"prefixItems":[{}],"unevaluatedItems":false} {"prefixItems":[{},{"type":"null"}],"unevaluatedItems":false} [1,null]
{"$ref":"l","$defs":{"t":{"$dynamicAnchor":"t","type":"integer"},"l":LIST}} \
  {"$ref":"l","$defs":{"t":{"$dynamicAnchor":"t","type":"number"},"l":LIST}} [0.5]
"##;

#[test]
fn a_keyword_that_confluent_does_not_analyze_may_only_loosen() {
    let list = r##"{"$id":"l","items":{"$dynamicRef":"#t"},"$defs":{"t":{"$dynamicAnchor":"t"}}}"##;
    let mut wrong = Vec::new();
    for line in UNANALYZED.replace("\\\n", "").replace("LIST", list).trim().lines() {
        let mut values = line.split_whitespace().map(|it| serde_json::from_str::<Value>(it).unwrap());
        let [tight, loose] = [(); 2].map(|()| {
            let mut schema = values.next().unwrap();
            (schema["$schema"], schema["$id"]) = (DRAFT_2020.into(), "http://localhost/root".into());
            parse(&schema)
        });
        let value = values.next().unwrap();
        assert!(violation(&loose, &value).is_empty() && !violation(&tight, &value).is_empty(), "{line}");
        let verdicts = [(&tight, &tight), (&loose, &loose), (&tight, &loose), (&loose, &tight)];
        let verdicts = verdicts.map(|(old, new)| kinds(old, new).is_empty());
        wrong.extend((verdicts != [true, true, true, false]).then(|| format!("{line}: {verdicts:?}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn what_a_string_holds_may_be_dropped_but_not_changed() {
    for keyword in ["format", "contentEncoding", "contentMediaType", "contentSchema"] {
        let [a, b] = ["a", "b"].map(|it| parse(&json!({keyword: it})));
        let nullable = parse(&json!({"anyOf": [{"type": "null"}, {keyword: "a"}]}));
        assert!([&a, &nullable, &parse(&json!({}))].iter().all(|new| kinds(&a, new).is_empty()), "{keyword}");
        assert_eq!([kinds(&a, &b), kinds(&parse(&json!({})), &a)], [["FORMAT_CHANGED"], ["FORMAT_ADDED"]]);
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
