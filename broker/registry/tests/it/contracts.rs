//! Metadata, rules and associations.

use crate::node::Node;

#[test]
fn metadata_is_inherited_and_merged_with_the_config() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>,"metadata":{"properties":{"a":1,"b":"own"}}}
        POST /subjects/a {<int>} => {"id":1}
        PUT /config {"defaultMetadata":{"properties":{"a":"default","c":"default"}}}
        PUT /config {"overrideMetadata":{"properties":{"b":"override"}}}
        POST /subjects/a/versions {<long>} => {"metadata":{"properties":{"a":"1","b":"override","c":"default"}}}
        POST /subjects/a/versions {"metadata":{"properties":{"a":"2"}}} => {<long>,"id":3}
        GET /subjects/a/metadata?key=a&value=1 => {"version":2}
        GET /subjects/a/metadata?key=a&value=1&key=b&value=own => {"version":1}
        GET /subjects/a/metadata?key=a&value=3 => 40403
        GET /subjects/a/metadata?key=a&valeu=3 => 400
        "#,
    );
}

#[test]
fn only_versions_of_one_compatibility_group_are_compared() {
    Node::after(
        r#"
        PUT /config {"compatibilityGroup":"major"}
        POST /subjects/a/versions {<int>,"metadata":{"properties":{"major":"1"}}}
        POST /subjects/a/versions {<string>} => 40901
        POST /subjects/a/versions {<string>,"metadata":{"properties":{"major":"2"}}}
        POST /subjects/a/versions {<bytes>,"metadata":{"properties":{"major":"1"}}} => 40901
        POST /subjects/a/versions {<long>,"metadata":{"properties":{"major":"1"}}}
        "#,
    );
}

#[test]
fn a_requested_version_must_be_the_next_one() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>,"metadata":{"properties":{"confluent:version":"2"}}} => 42201
        POST /subjects/a/versions {<int>,"metadata":{"properties":{"confluent:version":"0"}}}
        POST /subjects/a/versions {<int>,"metadata":{"properties":{"confluent:version":"2"}}} => {"id":2}
        POST /subjects/a/versions {<long>,"version":4} => 42201
        POST /subjects/a/versions {<long>} => {"metadata":{"properties":{"confluent:version":"3"}}}
        POST /subjects/a/versions {<int>} => {"version":2}
        "#,
    );
}

#[test]
fn rules_are_stored_inherited_and_merged_by_name() {
    Node::after(
        r#"
        POST /subjects/a/versions {<int>}
        POST /subjects/a/versions {<int>,"ruleSet":{"migrationRules":[{"name":"r","type":"CEL"}]}} => 42210
        POST /subjects/a/versions {<int>,"ruleSet":{"domainRules":[{"name":"r","type":"CEL","expr":"own"}]}}
        PUT /config {"defaultRuleSet":{"domainRules":[{"name":"r","type":"X"},{"name":"s","type":"X"}]}}
        "#,
    )
    .compact()
    .run(
        r#"
        GET /schemas?ruleType=CEL => [{"id":2,"ruleSet":{"domainRules":[{"mode":"WRITEREAD","expr":"own"}]}}]
        POST /subjects/a/versions {<long>} => {"id":3,"ruleSet":{"domainRules":[{"name":"s"},{"expr":"own"}]}}
        POST /subjects/a/versions {<long>} => {"id":3}
        "#,
    );
}

#[test]
fn associations_bind_subjects_to_a_resource() {
    Node::after(r#"
        POST /associations {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"a"}]} => 40401
        POST /associations?dryRun=true {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"c","schema":{<int>}}]}
        POST /associations {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"a","schema":{<int>}},{"subject":"b","associationType":"key","schema":{<long>}}]}
        POST /associations {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"b"}]} => 42212
        PUT /associations {"resourceName":"t","resourceNamespace":"n","resourceId":"1","associations":[{"subject":"a","lifecycle":"STRONG","frozen":true}]}
        "#).compact().run(r#"
        GET /schemas => [{"id":1},{"id":2}]
        GET /associations/resources/-/t?resourceType=topic&associationType=key => [{"subject":"b"}]
        GET /associations/resources/other/t => []
        GET /associations/subjects/a => [{"resourceName":"t","frozen":true}]
        POST /subjects/a/versions {<long>} => 42205
        DELETE /subjects/b => 42206
        DELETE /associations/resources/1?cascadeLifecycle=True
        GET /associations/resources/1 => []
        GET /subjects?deleted=true => ["b"]
        "#);
}

#[test]
fn reserved_fields_stay_unused_and_reserved() {
    Node::after(
        r#"
        PUT /config {"validateFields":true,"defaultMetadata":{"properties":{"confluent:reserved":"x, y"}}}
        POST /subjects/a/versions {<A y:int>} => 40901
        POST /subjects/a/versions {<{"properties":{"x":{}}}>,"schemaType":"JSON"} => 40901
        POST /subjects/a/versions {<message A { optional int32 x = 1; }>,"schemaType":"PROTOBUF"} => 40901
        POST /subjects/a/versions {<A z:int>} => {"version":1}
        POST /subjects/a/versions {<A>,"metadata":{"properties":{"confluent:reserved":"x"}}} => 40901
        PUT /config/a {"validateFields":false}
        POST /subjects/a/versions {<A y:int=0>} => {"version":2}
        "#,
    );
}
