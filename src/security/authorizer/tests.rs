//! Tests the decisions of the authorizer, also against a naive one.

use proptest::prelude::*;

use super::*;

fn rule(principal: &str, host: &str, operation: Operation, permission: Permission) -> AclEntry {
    AclEntry { principal: principal.into(), host: host.into(), operation, permission }
}

fn topic(pattern: PatternType, name: &str) -> ResourcePattern {
    ResourcePattern { kind: ResourceType::Topic, pattern, name: name.into() }
}

fn acls(all: impl IntoIterator<Item = (ResourcePattern, AclEntry)>) -> Acls {
    let mut acls = Acls::new();
    for (resource, entry) in all {
        Arc::make_mut(acls.entry(resource).or_default()).insert(entry);
    }
    acls
}

const ALICE: Client<'static> = Client { principal: "User:alice", host: "10.0.0.1" };

#[test]
fn denial_wins_over_every_allowance() {
    use Operation::{Describe, Read, Write};
    let acls = acls([
        (topic(PatternType::Literal, ANY), rule("User:*", ANY, Read, Permission::Allow)),
        (topic(PatternType::Prefixed, "secret"), rule("User:alice", ANY, Read, Permission::Deny)),
        (topic(PatternType::Literal, "b"), rule("User:alice", "10.0.0.2", Write, Permission::Allow)),
    ]);
    let config = AccessConfig::default();
    let allows = |operation, name| config.allows(&acls, ALICE, operation, ResourceType::Topic, name);
    assert!(allows(Read, "a") && allows(Describe, "a"));
    assert!(!allows(Read, "secrets") && allows(Describe, "secrets"), "a denied Read leaves Describe");
    assert!(!allows(Write, "b"), "the rule is for another host");
}

#[test]
fn subnet_applies_to_all_its_addresses_and_a_malformed_one_to_none() {
    let acl = |subnet| rule("User:alice", subnet, Operation::Read, Permission::Deny);
    for (subnet, inside, outside) in [
        ("10.1.0.0/16", "10.1.0.0", "10.0.255.255"),
        ("10.1.2.3/16", "10.1.255.255", "10.2.0.0"),
        ("10.1.2.3/32", "10.1.2.3", "10.1.2.4"),
        ("0.0.0.0/0", "127.0.0.1", "::1"),
        ("2001:DB8:0:0:0:0:0:0/32", "2001:db8::7", "2001:db9::7"),
        ("::/0", "::1", "127.0.0.1"),
    ] {
        assert!(acl(subnet).is_for_host(inside) && !acl(subnet).is_for_host(outside), "{subnet}");
    }

    for malformed in
        ["10.0.0.1/33", "10.0.0.1/", "10/8", "host/8", "10.0.0.0/255.0.0.0", "::ffff:10.0.0.0/104"]
    {
        assert!(acl(malformed).subnet().is_err() && !acl(malformed).is_for_host("10.0.0.1"), "{malformed}");
    }
}

#[test]
fn superusers_and_resources_without_rules_follow_the_configuration() {
    let acls =
        acls([(topic(PatternType::Literal, "a"), rule("User:bob", ANY, Operation::All, Permission::Allow))]);
    let check =
        |config: &AccessConfig, name| config.allows(&acls, ALICE, Operation::Read, ResourceType::Topic, name);
    let open = AccessConfig { allows_without_acls: true, ..AccessConfig::default() };
    assert!(!check(&AccessConfig::default(), "b") && check(&open, "b") && !check(&open, "a"));
    let superuser = AccessConfig { superusers: ["User:alice".to_owned()].into(), ..AccessConfig::default() };
    assert!(
        check(&superuser, "a") && superuser.allows_some(&acls, ALICE, Operation::Write, ResourceType::Topic)
    );
}

#[test]
fn some_topic_is_writable_unless_all_allowances_are_denied() {
    let allow =
        |name, pattern| (topic(pattern, name), rule("User:alice", ANY, Operation::Write, Permission::Allow));
    let deny = |name, pattern| (topic(pattern, name), rule("User:*", ANY, Operation::All, Permission::Deny));
    use PatternType::{Literal, Prefixed};
    let config = AccessConfig::default();
    for (rules, expected) in [
        (vec![], false),
        (vec![allow("a", Literal)], true),
        (vec![allow("a", Literal), deny("a", Literal)], false),
        (vec![allow("ab", Prefixed), deny("a", Prefixed)], false),
        (vec![allow("a", Prefixed), deny("ab", Prefixed)], true),
        (vec![allow(ANY, Literal), deny("ab", Prefixed)], true),
        (vec![allow("a", Literal), deny(ANY, Literal)], false),
    ] {
        let acls = acls(rules.clone());
        let some = config.allows_some(&acls, ALICE, Operation::Write, ResourceType::Topic);
        assert_eq!(some, expected, "{rules:?}");
    }
    let open = AccessConfig { allows_without_acls: true, ..AccessConfig::default() };
    for (rules, expected) in [(vec![deny("a", Literal)], true), (vec![deny(ANY, Literal)], false)] {
        assert_eq!(open.allows_some(&acls(rules), ALICE, Operation::Write, ResourceType::Topic), expected);
    }
}

#[test]
fn filter_selects_by_name_pattern_and_rule() {
    let resources = [
        topic(PatternType::Literal, "ab"),
        topic(PatternType::Prefixed, "a"),
        topic(PatternType::Literal, ANY),
    ];
    let selected = |name| {
        let filter = AclFilter { name, ..AclFilter::default() };
        resources.iter().map(|resource| filter.selects_resource(resource)).collect::<Vec<_>>()
    };
    assert_eq!(selected(NameFilter::Any), [true, true, true]);
    assert_eq!(selected(NameFilter::Named("a".into())), [false, true, false]);
    assert_eq!(selected(NameFilter::Exactly(PatternType::Literal, None)), [true, false, true]);
    assert_eq!(selected(NameFilter::Matching("ab".into())), [true, true, true]);
    assert_eq!(selected(NameFilter::Matching("ac".into())), [false, true, true]);
}

/// The definition, without an index.
fn naive(config: &AccessConfig, acls: &Acls, client: Client<'_>, operation: Operation, name: &str) -> bool {
    let rules: Vec<&AclEntry> = acls
        .iter()
        .filter(|(resource, _)| resource.kind == ResourceType::Topic && resource.matches(name))
        .flat_map(|(_, entries)| entries.iter())
        .collect();
    let mine = || {
        rules.iter().filter(|rule| {
            [client.principal, "User:*"].contains(&rule.principal.as_str())
                && [client.host, ANY].contains(&rule.host.as_str())
        })
    };
    if config.superusers.contains(client.principal) {
        return true;
    }
    if rules.is_empty() {
        return config.allows_without_acls;
    }
    let denied = mine().any(|rule| {
        rule.permission == Permission::Deny && [operation, Operation::All].contains(&rule.operation)
    });
    let mut enough = vec![operation, Operation::All];
    if operation == Operation::Describe {
        enough.extend([Operation::Read, Operation::Write, Operation::Delete, Operation::Alter]);
    }
    if operation == Operation::DescribeConfigs {
        enough.push(Operation::AlterConfigs);
    }
    !denied && mine().any(|rule| rule.permission == Permission::Allow && enough.contains(&rule.operation))
}

#[test]
fn each_prefix_is_found_among_thousands_of_patterns() {
    let reading = rule("User:alice", ANY, Operation::Read, Permission::Allow);
    let has_acl = |prefix: &str| prefix.parse::<u32>().unwrap() % 3 != 0;
    let prefixes = (1..5_000).map(|number| number.to_string()).filter(|prefix| has_acl(prefix));
    let acls = acls(prefixes.map(|prefix| (topic(PatternType::Prefixed, &prefix), reading.clone())));

    for name in (1..5_000).map(|number| number.to_string()) {
        let expected = (1..=name.len()).filter(|&length| has_acl(&name[..length])).count();
        assert_eq!(matching(&acls, ResourceType::Topic, &name).len(), expected, "{name}");
    }
}

fn any_name() -> impl Strategy<Value = String> {
    // A plain `&str` would compile the pattern again for every value.
    prop::string::string_regex("[abé]{0,5}").unwrap()
}

fn any_rule() -> impl Strategy<Value = (ResourcePattern, AclEntry)> {
    let names = prop_oneof![any_name(), Just(ANY.to_owned())];
    let kinds = prop::sample::select(&[ResourceType::Topic, ResourceType::Topic, ResourceType::Group][..]);
    let resource = (kinds, prop::sample::select(&PatternType::ALL), names)
        .prop_map(|(kind, pattern, name)| ResourcePattern { kind, pattern, name });
    let entry = (
        prop::sample::select(&["User:alice", "User:bob", "User:*"][..]),
        prop::sample::select(&["10.0.0.1", "10.0.0.2", ANY][..]),
        prop::sample::select(&Operation::ALL),
        prop::sample::select(&Permission::ALL),
    );
    let entry = entry
        .prop_map(|(principal, host, operation, permission)| rule(principal, host, operation, permission));
    (resource, entry)
}

proptest! {
    #![proptest_config(support::property(4_000))]

    #[test]
    fn decision_is_that_of_the_definition(
        rules in prop::collection::vec(any_rule(), 0..12),
        operation in prop::sample::select(&Operation::ALL),
        name in any_name(),
        open in any::<bool>(),
        superuser in prop::bool::weighted(0.05),
    ) {
        let acls = acls(rules);
        let superusers = if superuser { ["User:alice".to_owned()].into() } else { BTreeSet::new() };
        let config = AccessConfig { superusers, allows_without_acls: open };
        let decision = config.allows(&acls, ALICE, operation, ResourceType::Topic, &name);
        prop_assert_eq!(decision, naive(&config, &acls, ALICE, operation, &name));
    }
}
