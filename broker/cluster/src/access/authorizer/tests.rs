use protocol::messages::AccessControlEntryRecord;
use storage::disk::memory::Random;

use super::*;
use crate::access::{AclFilter, Network, UserGroups};

/// Parses an ACL written as `ALLOW User:alice READ TOPIC:LITERAL:orders 10.0.0.1`.
fn acl(id: u64, text: &str) -> AccessControlEntryRecord {
    let words: Vec<&str> = text.split(' ').collect();
    let [permission, principal, operation, resource, host] = words[..] else { panic!("{text}") };
    let resource: Vec<&str> = resource.splitn(3, ':').collect();
    let code = |all: &[(&str, i8)], name: &str| all.iter().find(|(it, _)| *it == name).unwrap().1;
    let operations: Vec<_> = Operation::ALL.iter().map(|it| (it.name(), it.code())).collect();
    let types: Vec<_> = ResourceType::ALL.iter().map(|it| (it.name(), it.code())).collect();
    AccessControlEntryRecord {
        id: Uuid::from_u64_pair(0, id),
        resource_type: code(&types, resource[0]),
        resource_name: resource[2].to_owned(),
        pattern_type: code(&[("LITERAL", 3), ("PREFIXED", 4)], resource[1]),
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: code(&operations, operation),
        permission_type: code(&[("DENY", 2), ("ALLOW", 3)], permission),
    }
}

fn acls(texts: &[&str]) -> Acls {
    texts.iter().enumerate().map(|(at, text)| acl(at as u64, text)).collect()
}

fn decide(acls: &Acls, user: &str, from: &str, wants: Operation, with: Resource<'_>) -> Rule {
    let authorizer =
        Authorizer { super_users: Authorizer::super_users("User:root").unwrap(), ..Authorizer::default() };
    let caller = ClientIdentity {
        principal: &user.parse().unwrap(),
        groups: &UserGroups::None,
        address: from.parse().unwrap(),
    };
    authorizer.authorize(acls, caller, wants, with)
}

#[test]
fn acls_match_as_in_kafka() {
    use Operation::*;
    let acls = acls(&[
        "ALLOW User:alice READ TOPIC:LITERAL:orders *",
        "ALLOW User:* WRITE TOPIC:PREFIXED:pub 10.0.0.0/8",
        "DENY User:eve ALL TOPIC:LITERAL:* *",
        "ALLOW User:eve READ TOPIC:LITERAL:orders *",
        "ALLOW User:bob READ TOPIC:PREFIXED:* *",
        "DENY User:dan DESCRIBE TOPIC:LITERAL:orders *",
        "ALLOW User:dan READ TOPIC:LITERAL:orders fe80::/10",
        "ALLOW User:alice ALTER_CONFIGS CLUSTER:LITERAL:kafka-cluster *",
    ]);
    let may = |user, from, wants, name| decide(&acls, user, from, wants, Resource::topic(name)).allows();
    assert!(may("User:alice", "1.2.3.4", Read, "orders"));
    assert!(may("User:alice", "1.2.3.4", Describe, "orders"), "implied");
    assert!(!may("User:alice", "1.2.3.4", Write, "orders"));
    assert!(!may("User:alice", "1.2.3.4", Read, "orders2"));
    assert!(!may("User:alice", "1.2.3.4", Read, "order"));
    assert!(may("User:carol", "10.9.8.7", Write, "public"));
    assert!(!may("User:carol", "11.9.8.7", Write, "public"));
    assert!(!may("User:eve", "10.9.8.7", Read, "orders"), "DENY overrides ALLOW");
    assert!(!may("User:eve", "10.9.8.7", Write, "public"));
    assert!(
        !may("User:bob", "1.2.3.4", Read, "orders") && may("User:bob", "1.2.3.4", Read, "*a"),
        "the prefix `*` is not a wildcard"
    );
    assert!(may("User:dan", "fe80::1", Read, "orders") && !may("User:dan", "fe80::1", Describe, "orders"));
    assert!(!may("User:dan", "fec0::1", Read, "orders"));
    assert!(may("User:root", "1.2.3.4", Delete, "orders"));
    let cluster = |wants| decide(&acls, "User:alice", "1.2.3.4", wants, Resource::CLUSTER);
    assert!(cluster(DescribeConfigs).allows() && !cluster(Alter).allows());
    let rule =
        decide(&acls, "User:eve", "1.2.3.4", Read, Resource::topic("orders")).describe(&acls).to_string();
    assert_eq!(
        rule,
        "MatchingAcl(acl=StandardAcl(resourceType=TOPIC, resourceName=*, patternType=LITERAL, principal=User:eve, host=*, \
         operation=ALL, permissionType=DENY))"
    );
}

#[test]
fn any_acl_on_a_resource_disables_default_allow() {
    let open = Authorizer { allow_everyone_if_no_acl_found: true, ..Authorizer::default() };
    let acls = acls(&["DENY User:x READ TOPIC:PREFIXED:a *", "ALLOW User:x READ GROUP:LITERAL:g nowhere"]);
    let caller = ClientIdentity {
        principal: &Principal::anonymous(),
        groups: &UserGroups::None,
        address: "1.2.3.4".parse().unwrap(),
    };
    let decide = |with| open.authorize(&acls, caller, Operation::Read, with);
    assert_eq!(decide(Resource::topic("b")), Rule::DefaultAllow);
    assert_eq!(decide(Resource::topic("ab")), Rule::DefaultDeny);
    assert_eq!(decide(Resource::group("g")), Rule::DefaultDeny);
    assert_eq!(decide(Resource::group("a")), Rule::DefaultAllow);
}

#[test]
fn allows_any_needs_one_resource_that_is_not_denied() {
    let any = |texts: &[&str]| {
        let caller = ClientIdentity {
            principal: &Principal::user("a"),
            groups: &UserGroups::None,
            address: "1.2.3.4".parse().unwrap(),
        };
        Authorizer::default().authorize_any(&acls(texts), caller, Operation::Write, ResourceType::Topic)
    };
    assert!(!any(&[]));
    assert!(any(&["ALLOW User:a WRITE TOPIC:LITERAL:t *"]));
    assert!(any(&["ALLOW User:* ALL TOPIC:PREFIXED:t *"]));
    assert!(!any(&["ALLOW User:a READ TOPIC:LITERAL:t *", "ALLOW User:a WRITE TOPIC:LITERAL:t 5.6.7.8"]));
    assert!(!any(&["ALLOW User:a WRITE TOPIC:LITERAL:t *", "DENY User:* WRITE TOPIC:LITERAL:t *"]));
    assert!(any(&["ALLOW User:a WRITE TOPIC:PREFIXED:t *", "DENY User:a WRITE TOPIC:LITERAL:t *"]));
    assert!(!any(&["ALLOW User:a WRITE TOPIC:PREFIXED:top *", "DENY User:a ALL TOPIC:PREFIXED:to *"]));
    assert!(!any(&["ALLOW User:a WRITE TOPIC:LITERAL:* *", "DENY User:a WRITE TOPIC:LITERAL:* *"]));
    assert!(any(&["ALLOW User:a WRITE TOPIC:LITERAL:* *", "DENY User:a WRITE TOPIC:PREFIXED:t *"]));
}

#[test]
fn a_denial_for_the_user_or_any_of_its_groups_wins() {
    let mut acls = acls(&[
        "DENY Group:guests WRITE TOPIC:PREFIXED:o *",
        "ALLOW Group:ops WRITE TOPIC:LITERAL:orders *",
        "ALLOW User:alice WRITE TOPIC:LITERAL:orders *",
        "DENY User:eve ALL TOPIC:LITERAL:* *",
        "DENY Group:ops WRITE TOPIC:LITERAL:orders 5.6.7.8",
        "ALLOW Group:cn=ops,dc=example WRITE TOPIC:LITERAL:orders *",
    ]);
    let may_write = |acls: &Acls, user: &str, groups: &UserGroups| {
        let (authorizer, address) = (Authorizer::default(), "1.2.3.4".parse().unwrap());
        let client = ClientIdentity { principal: &Principal::user(user), groups, address };
        let rule = authorizer.authorize(acls, client, Operation::Write, Resource::topic("orders"));
        assert_eq!(
            authorizer.authorize_any(acls, client, Operation::Write, ResourceType::Topic),
            rule.allows()
        );
        rule.allows()
    };
    let listed = |names: &[&str]| UserGroups::from_names(names).unwrap();
    for (user, groups, expected) in [
        ("bob", listed(&["other", "ops"]), true),
        ("bob", listed(&["guests", "ops"]), false),
        ("bob", listed(&["alice", "*", "Ops"]), false),
        ("bob", listed(&["other,ops"]), false),
        ("bob", listed(&["ops", "other, guests"]), false),
        ("bob", listed(&["cn=ops,dc=example", "cn=guests,dc=example"]), true),
        ("ops", UserGroups::None, false),
        ("eve", listed(&["ops"]), false),
        ("alice", UserGroups::None, true),
        ("alice", listed(&["guests"]), false),
        ("alice", UserGroups::Unknown, false),
    ] {
        assert_eq!(may_write(&acls, user, &groups), expected, "{user} {groups:?}");
    }
    assert!(acls.remove(Uuid::from_u64_pair(0, 0)));
    assert!(
        may_write(&acls, "alice", &UserGroups::Unknown) && !may_write(&acls, "bob", &UserGroups::Unknown)
    );
}

#[test]
fn cidr_parsing_gives_kafkas_errors() {
    for good in ["10.0.0.0/8", "010.0.0.0/08", "10.1.2.3/8", "0.0.0.0/0", "::/0", "fe80::/10"] {
        assert!(Network::parse(good).is_ok(), "{good}");
    }
    assert_eq!(Network::parse("10.0.0.0/8"), Network::parse("010.9.9.9/08"));
    for (bad, reason) in [
        ("10.0.0.0/33", "Value [33] not in range [0,32]"),
        ("10.0.0.256/8", "Value [256] not in range [0,255]"),
        ("10.0.0/8", "Could not parse [10.0.0/8]"),
        ("10.0.0.0/+8", "Could not parse [10.0.0.0/+8]"),
        ("10.0.0.0/8/8", "Could not parse [10.0.0.0/8/8]"),
        ("a/b", "Could not parse [a/b]"),
        ("/8", "Could not parse [/8]"),
        ("::1/129", "Could not parse [::1/129] - prefix length must be between 0 and 128"),
        ("::1/x", "Could not parse [::1/x] - invalid prefix length"),
        (":/8", "Could not parse [:]"),
        ("::ffff:1.2.3.4/120", "Could not parse [::ffff:1.2.3.4] - not an IPv6 address"),
    ] {
        assert_eq!(Network::parse(bad), Err(reason.to_owned()));
    }
}

fn one<T: Copy>(random: &mut Random, of: &[T]) -> T {
    of[random.below(of.len() as u64) as usize]
}

/// Reference implementation of Kafka's rules over a plain list. Returns whether the operation is allowed and
/// whether the topic has an ACL.
fn decide_by_list(
    list: &[AccessControlEntryRecord],
    user: &str,
    from: &str,
    wants: Operation,
    name: &str,
) -> (bool, bool) {
    let concerns = |it: &&AccessControlEntryRecord| {
        it.resource_type == ResourceType::Topic.code()
            && match PatternType::from_code(it.pattern_type) {
                Some(PatternType::Literal) => it.resource_name == name || it.resource_name == "*",
                _ => name.starts_with(&it.resource_name),
            }
    };
    let holds = |it: &&AccessControlEntryRecord| {
        let host_matches = match &*it.host {
            "10.0.0.0/8" => from.starts_with("10."),
            "10.0.0.0/31" => ["10.0.0.0", "10.0.0.1"].contains(&from),
            host => host == "*" || host == from,
        };
        host_matches && (it.principal == user || it.principal == "User:*")
    };
    use Operation::{All, Alter, Delete, Describe, Read, Write};
    let has = |permission: PermissionType, wanted: &[Operation]| {
        let is_wanted = |it: &AccessControlEntryRecord| {
            it.permission_type == permission.code()
                && (it.operation == All.code() || wanted.iter().any(|op| op.code() == it.operation))
        };
        list.iter().filter(concerns).filter(holds).any(is_wanted)
    };
    let enough: &[Operation] =
        if wants == Describe { &[Describe, Read, Write, Delete, Alter] } else { &[wants] };
    let allowed = !has(PermissionType::Deny, &[wants]) && has(PermissionType::Allow, enough);
    (allowed, list.iter().any(|it| concerns(&it)))
}

#[test]
fn index_agrees_with_list_under_inserts_and_removals() {
    let names = ["a", "ab", "abc", "abd", "b", "ba", "ä", "ö", "*", "a*", "abcdef", "abcdxy"];
    let hosts = ["*", "10.0.0.1", "10.0.0.2", "10.0.0.0/8", "10.0.0.0/31", "1.1.1.1", "nowhere"];
    let users = ["User:a", "User:b", "User:*", "Group:a"];
    let operations = [Operation::Read, Operation::Write, Operation::Describe, Operation::All];
    let mut random = Random::new(7);
    for round in 0..60 {
        let (mut list, mut acls) = (Vec::<AccessControlEntryRecord>::new(), Acls::default());
        for step in 0..120 {
            if !list.is_empty() && random.below(3) == 0 {
                let gone = list.swap_remove(random.below(list.len() as u64) as usize);
                assert!(acls.remove(gone.id));
            } else {
                let words = [
                    one(&mut random, &["ALLOW", "ALLOW", "DENY"]),
                    one(&mut random, &users),
                    one(&mut random, &operations).name(),
                ];
                let pattern = one(&mut random, &["TOPIC:LITERAL", "TOPIC:PREFIXED", "GROUP:LITERAL"]);
                let text = format!(
                    "{} {pattern}:{} {}",
                    words.join(" "),
                    one(&mut random, &names),
                    one(&mut random, &hosts)
                );
                let acl = acl(round * 1000 + step, &text);
                assert_eq!(
                    acls.contains_equivalent(&acl),
                    list.iter().any(|it| AccessControlEntryRecord { id: acl.id, ..it.clone() } == acl)
                );
                acls.insert(acl.clone());
                list.push(acl);
            }
            let (user, from) = (one(&mut random, &users[..2]), one(&mut random, &hosts[1..3]));
            let (wants, name) = (one(&mut random, &operations[..3]), one(&mut random, &names));
            let (allowed, is_known) = decide_by_list(&list, user, from, wants, name);
            let rule = decide(&acls, user, from, wants, Resource::topic(name));
            assert_eq!(rule.allows(), allowed, "{user} {from} {wants:?} {name}: {rule:?} of {list:?}");
            assert_eq!(acls.has_acl_for(Resource::topic(name)), is_known, "{name} of {list:?}");
        }
        list.iter().for_each(|it| assert!(acls.remove(it.id)));
        assert_eq!(format!("{:?}", Acls::default()), format!("{acls:?}"));
        assert!(!acls.has_acl_for(Resource::topic("a")), "all ACLs were removed");
    }
}

#[test]
fn filters_match_as_in_kafka() {
    use protocol::messages::delete_acls_request::DeleteAclsFilter;
    let acls = acls(&[
        "ALLOW User:a READ TOPIC:LITERAL:ab *",
        "ALLOW User:a READ TOPIC:LITERAL:* *",
        "ALLOW User:b READ TOPIC:PREFIXED:a *",
        "DENY User:b WRITE GROUP:PREFIXED:ab *",
    ]);
    let all = DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let matched = |filter: &DeleteAclsFilter| {
        let filter = AclFilter::from(filter.clone());
        (0..4).filter(|id| filter.matches(acls.get(Uuid::from_u64_pair(0, *id)).unwrap())).collect::<Vec<_>>()
    };
    let named = |pattern_type_filter, name: &str| DeleteAclsFilter {
        pattern_type_filter,
        resource_name_filter: Some(name.to_owned()),
        ..all.clone()
    };
    assert_eq!(matched(&all), [0, 1, 2, 3]);
    assert_eq!(matched(&named(1, "ab")), [0, 3]);
    assert_eq!(matched(&named(2, "ab")), [0, 1, 2, 3]);
    assert_eq!(matched(&named(2, "a")), [1, 2]);
    assert_eq!(matched(&named(3, "ab")), [0]);
    assert_eq!(matched(&named(4, "ab")), [3]);
    assert_eq!(matched(&DeleteAclsFilter { resource_type_filter: 3, ..all.clone() }), [3]);
    assert_eq!(
        matched(&DeleteAclsFilter { principal_filter: Some("User:a".to_owned()), ..all.clone() }),
        [0, 1]
    );
    assert_eq!(matched(&DeleteAclsFilter { permission_type: 2, ..all.clone() }), [3]);
}
