//! Tests of decisions, filters, changes and the denial log.

use std::sync::Arc;

use ottla_wire::base::{Principal, UserGroups};
use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::testing::{FixedRng, bytes};
use crate::{
    MetadataImage, MetadataImport, MetadataLevel, MetadataRecord, decode_records, encode_records,
    import_metadata,
};

/// Parses `Allow User:a * Read orders`; a name that ends in `+` is a prefix.
fn acl(text: &str) -> Acl {
    let [permission, principal, host, operation, name] = Vec::from_iter(text.split(' '))[..] else {
        panic!("{text}")
    };
    Acl {
        kind: ResourceKind::Topic,
        name: name.trim_end_matches('+').to_owned(),
        pattern: if name.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal },
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: Operation::from_name(operation).unwrap(),
        permission: Permission::from_name(permission).unwrap(),
    }
}

fn acls(texts: &str) -> Acls {
    texts.split_terminator("; ").map(acl).collect()
}

fn subject(principal: &Principal) -> Subject<'_> {
    Subject { principal, host: "::ffff:10.0.0.7".parse().unwrap() }
}

fn allows(authorizer: &Authorizer, rules: &str, operation: Operation) -> bool {
    let (acls, user) = (acls(rules), Principal::user("a"));
    authorizer.decide(&acls, subject(&user), operation, Resource::topic("orders")).is_allowed()
}

fn created(image: &MetadataImage, acls: &[Acl]) -> MetadataImage {
    image.apply(&create_acls(image, acls, usize::MAX, &mut FixedRng::default()).records).unwrap().0
}

#[test]
fn a_member_has_the_rights_of_each_group_and_a_denial_for_one_wins() {
    let member = Principal::user("a").with_groups(UserGroups::named(&["x", "y"]).unwrap());
    let may_read = |authorizer: &Authorizer, rules, who: &Principal| {
        let (acls, orders) = (acls(rules), Resource::topic("orders"));
        authorizer.decide(&acls, subject(who), Operation::Read, orders).is_allowed()
    };
    for (rules, as_member, alone) in [
        ("Allow Group:x * Read orders", true, false),
        ("Allow Group:w * Read o+; Allow Group:y * Read o+; Deny Group:z * All *", true, false),
        ("Allow Group:X * All *; Allow Group:* * All *; Allow User:x * All *", false, false),
        ("Allow Group:a * Read orders; Allow Groups:x * Read orders", false, false),
        ("Allow Group:x 10.0.0.8 Read orders", false, false),
        ("Allow Group:x * Read orders; Deny Group:y * Read o+", false, false),
        ("Allow Group:x * Read orders; Deny User:a * Read orders", false, false),
        ("Allow User:a * Read orders; Deny Group:y * All *", false, true),
    ] {
        let found = [&member, &Principal::user("a")];
        let found = found.map(|who| may_read(&Authorizer::default(), rules, who));
        assert_eq!(found, [as_member, alone], "{rules}");
    }
    for (name, expected) in [("Group:y", true), ("Group:z", false), ("User:y", false)] {
        let authorizer = Authorizer { super_users: [name.into()].into(), ..Authorizer::default() };
        assert_eq!(may_read(&authorizer, "", &member), expected, "{name}");
    }
    let (acls, kind) = (acls("Allow Group:x * Write o+"), ResourceKind::Topic);
    assert!(Authorizer::default().allows_on_any(&acls, subject(&member), Operation::Write, kind));
}

#[test]
fn a_denial_wins_and_only_an_allowance_implies_other_operations() {
    use Operation::{Describe, DescribeConfigs, Read};
    for (rules, operation, expected) in [
        ("", Read, false),
        ("Allow User:a * Read orders", Read, true),
        ("Allow User:b * Read orders", Read, false),
        ("Allow User:* * All *", Read, true),
        ("Allow User:a* * Read orders; Allow User:a * Read ord*", Read, false),
        ("Allow User:a * Read *+", Read, false),
        ("Allow User:a * Read orders+", Read, true),
        ("Allow User:a * Read orders2+; Allow User:a * Read ord", Read, false),
        ("Allow User:a * All orders; Deny User:* * Read o+", Read, false),
        ("Allow User:a * Read orders; Deny User:a * All *", Read, false),
        ("Allow User:a * Write orders; Deny User:a * Read orders", Describe, true),
        ("Allow User:a * Create orders", Describe, false),
        ("Allow User:a * Describe orders", Read, false),
        ("Allow User:a * AlterConfigs orders", DescribeConfigs, true),
        ("Allow User:a * Alter orders", DescribeConfigs, false),
        ("Allow User:a 10.0.0.7 Read orders", Read, true),
        ("Allow User:a 10.0.0.8 Read orders; Allow User:a localhost Read orders", Read, false),
        ("Allow User:a * Read orders; Deny User:a 10.0.0.0/29 Read orders", Read, false),
        ("Allow User:a * Read orders; Deny User:a 10.0.0.0/30 Read orders", Read, true),
    ] {
        assert_eq!(allows(&Authorizer::default(), rules, operation), expected, "{rules}");
    }
}

#[test]
fn the_default_ends_with_any_acl_for_the_resource() {
    let open = Authorizer { allow_if_no_acl: true, ..Authorizer::default() };
    assert!(allows(&open, "Deny User:a * All other", Operation::Read));
    assert!(!allows(&open, "Deny User:b * Write o+", Operation::Read));
}

#[test]
fn no_acl_restricts_a_super_user_or_a_node() {
    const LOCKED: &str = "Deny User:* * All *";
    let authorizer = Authorizer { super_users: ["User:a".into()].into(), ..Authorizer::default() };
    assert!(allows(&authorizer, LOCKED, Operation::Read));
    let (node, acls) = (Principal::user("b").into_node(), acls(LOCKED));
    let verdict = authorizer.decide(&acls, subject(&node), Operation::Read, Resource::topic("t"));
    assert_eq!(verdict, Verdict::Privileged);
}

#[test]
fn write_on_any_topic_needs_a_name_that_no_denial_covers() {
    for (rules, expected) in [
        ("Allow User:a * Read t; Allow User:b * Write t", false),
        ("Allow User:a * Write t", true),
        ("Allow User:a * Write t; Deny User:a * Write t+", false),
        ("Allow User:a * Write t+; Deny User:a * Write t", true),
        ("Allow User:a * Write *; Deny User:a * Write t+", true),
        ("Allow User:a * Write t+; Deny User:* * All *", false),
    ] {
        let (user, kind) = (Principal::user("a"), ResourceKind::Topic);
        let found = Authorizer::default().allows_on_any(
            &acls(rules),
            subject(&user),
            Operation::Write,
            kind,
        );
        assert_eq!(found, expected, "{rules}");
    }
}

#[test]
fn a_decision_looks_only_at_the_patterns_of_its_resource() {
    let many = (0..5_000).flat_map(|n| {
        [format!("Allow User:u{n} * Read t{n}"), format!("Allow User:u{n} * Read p{n}-+")]
    });
    let acls: Acls = many.map(|text| acl(&text)).collect();
    assert_eq!(acls.covering(Resource::topic("t77")).count(), 1);
    assert_eq!(acls.covering(Resource::topic("p77-é")).count(), 1);
    assert_eq!(acls.candidates(&AclFilter::exactly(&acl("Allow User:u7 * Read t7"))).len(), 1);
}

#[test]
fn filters_compare_names_by_their_pattern_type() {
    let acls = acls("Allow User:a * Read ab; Allow User:a * Read ab+; Deny User:b * All *");
    let count = |name: &str, pattern| {
        acls.matching(&AclFilter { name: Some(name.into()), pattern, ..AclFilter::default() }).len()
    };
    let literal = PatternFilter::Only(PatternType::Literal);
    assert_eq!([count("ab", literal), count("ab", PatternFilter::Any)], [1, 2]);
    assert_eq!([count("ab", PatternFilter::Match), count("abc", PatternFilter::Match)], [3, 2]);
    let all = AclFilter { operation: Some(Operation::All), ..AclFilter::default() };
    assert_eq!(acls.matching(&all).len(), 1);
}

#[test]
fn changes_are_idempotent_and_bounded() {
    let (one, rng) = (acl("Allow User:a * Read t"), &mut FixedRng::default());
    let twice = [one.clone(), one];
    let image = created(&MetadataImage::default(), &twice);
    let again = create_acls(&image, &twice, usize::MAX, rng);
    assert_eq!((image.acls().count(), again.records.len()), (1, 0));

    let deleted = delete_acls(&image, &[AclFilter::default(), AclFilter::exactly(&twice[0])]);
    assert_eq!((deleted.records.len(), deleted.response.unwrap().concat().len()), (1, 2));
    assert_eq!(image.apply(&deleted.records).unwrap().0, MetadataImage::default());

    let many: Vec<_> = (0..10_001).map(|n| acl(&format!("Allow User:a * Read t{n}"))).collect();
    assert!(create_acls(&image, &many, usize::MAX, rng).response.is_err());
    let refused = delete_acls(&image, &vec![AclFilter::default(); 10_001]);
    assert!(refused.records.is_empty() && refused.response.is_err());
}

#[test]
fn only_new_acls_are_refused_beyond_the_memory_budget() {
    let [old, new] = ["a", "b"].map(|name| [acl(&format!("Allow User:a * Read {name}"))]);
    let (image, rng) = (created(&MetadataImage::default(), &old), &mut FixedRng::default());
    let both = 2 * image.acls().bytes();
    assert_eq!(create_acls(&image, &new, both, rng).records.len(), 1);
    let refused = create_acls(&image, &new, both - 1, rng);
    assert!(refused.records.is_empty() && refused.response.is_err());
    assert!(create_acls(&image, &old, 0, rng).response.is_ok());
}

#[test]
fn records_have_kafkas_layout() {
    let id = "00000000000000000000000000000007";
    let golden = bytes(&format!("011200{id}0202740407557365723a61022a030300011300{id}00"));
    let (id, acl) = (Uuid::from_u128(7), Arc::new(acl("Allow User:a * Read t+")));
    let records = [MetadataRecord::Acl { id, acl }, MetadataRecord::RemoveAcl { id }];
    assert_eq!(encode_records(&records), golden);
    assert_eq!(decode_records(&golden).unwrap(), records);
}

#[test]
fn an_imported_metadata_log_keeps_its_acls() {
    let (id, acl) = (Uuid::from_u128(7), Arc::new(acl("Deny User:a * Read t")));
    let kafka = MetadataImage::default().apply([&MetadataRecord::Acl { id, acl }]).unwrap().0;
    let (new, broker) = (MetadataImage::default(), 1.into());
    let import = MetadataImport::from_image(&kafka, broker);
    let records = import_metadata(&new, broker, &import, &|_| Vec::new(), &mut FixedRng::default());
    let image = new.apply(&records).unwrap().0;
    assert_eq!(image.acls(), kafka.acls());
}

#[test]
fn the_corrupt_log_of_one_node_does_not_restore_what_its_cluster_has_revoked() {
    let rules = ["Allow User:a * Read t", "Allow User:b * Read t"].map(acl);
    let corrupt = created(&MetadataImage::default(), &rules);
    let revoked = delete_acls(&corrupt, &[AclFilter::exactly(&rules[0])]).records;
    let (cluster, broker) = (corrupt.apply(&revoked).unwrap().0, 1.into());
    let (import, rng) = (MetadataImport::from_image(&corrupt, broker), &mut FixedRng::default());
    assert_eq!(import_metadata(&cluster, broker, &import, &|_| Vec::new(), rng), []);
}

#[test]
fn a_grant_is_remembered_until_an_acl_changes() {
    let image = created(&MetadataImage::default(), &[acl("Allow User:a * Read t")]);
    let grant = Grant { topic: Uuid::from_u128(1), operation: Operation::Read };
    let mut cache = GrantCache::default();
    assert!(!cache.contains(&image, grant));
    cache.insert(&image, grant);
    let (unrelated, _) = image.apply([&MetadataLevel::LATEST.record()]).unwrap();
    assert!(cache.contains(&unrelated, grant));
    assert!(!cache.contains(&image, Grant { operation: Operation::Write, ..grant }));
    assert!(!cache.contains(&image, Grant { topic: Uuid::from_u128(257), ..grant }));

    let revoked = image.apply(&delete_acls(&image, &[AclFilter::default()]).records).unwrap().0;
    assert!(!cache.contains(&revoked, grant));
    cache.insert(&revoked, Grant { topic: Uuid::from_u128(2), ..grant });
    assert!(!cache.contains(&revoked, grant));
}

#[test]
fn a_principal_is_admitted_as_a_node_if_any_address_is() {
    let authorizer = Authorizer { allow_if_no_acl: true, ..Authorizer::default() };
    for (rules, expected) in [
        ("", true),
        ("Allow User:b * Alter kafka-cluster", false),
        ("Allow User:a 10.0.0.0/8 ClusterAction kafka-cluster", true),
        ("Allow User:* * All *; Deny User:a 10.0.0.1 All *", true),
        ("Allow User:a ::1 All kafka+; Deny User:* * ClusterAction *", false),
    ] {
        let on_cluster = |text| Acl { kind: ResourceKind::Cluster, ..acl(text) };
        let acls = rules.split_terminator("; ").map(on_cluster).collect();
        assert_eq!(authorizer.admits_as_node(&acls, &Principal::user("a")), expected, "{rules}");
    }
}

fn denial<'a>(principal: &'a Principal, name: &'a str) -> Denial<'a> {
    let (operation, verdict) = (Operation::Read, Verdict::NotGranted);
    Denial { principal, operation, resource: Resource::group(name), verdict }
}

#[test]
fn a_remedy_is_safe_to_paste() {
    let user = Principal::user("CN=a b");
    assert_eq!(
        denial(&user, "it's").remedy().unwrap(),
        "ottla acls --add --allow-principal 'User:CN=a b' --operation Read --group 'it'\\''s'"
    );
    for name in ["*", " *", "", "a\nb", &"x".repeat(301)] {
        assert_eq!(denial(&user, name).remedy(), None);
        assert!(!denial(&user, name).to_string().contains('\n'));
    }
    assert_eq!(denial(&Principal::user("*"), "g").remedy(), None);
}

#[test]
fn one_principal_cannot_fill_the_log_or_hide_another() {
    let (mut limiter, [loud, quiet]) = (DenialLimiter::default(), ["a", "b"].map(Principal::user));
    let logged = (0..1_000).filter_map(|n| limiter.on_denial(5, &denial(&loud, &n.to_string())));
    assert_eq!(logged.count(), 20);
    assert_eq!(limiter.on_denial(6, &denial(&quiet, "g")), Some(980));
    assert_eq!(limiter.on_denial(7, &denial(&quiet, "g")), None);
    assert_eq!(limiter.on_denial(60_005, &denial(&quiet, "g")), Some(1));
}

proptest! {
    #[test]
    fn the_index_agrees_with_a_scan_and_survives_a_snapshot(
        texts in prop::collection::vec(
            "(Allow|Deny) User:[ab*] \\* (Read|All) (\\*|[xy]{1,3}\\+?)", 0..20),
        removed in "User:[ab]",
        name in "[xy]{1,4}",
    ) {
        let mut all: Vec<Acl> = texts.iter().map(|text| acl(text)).collect();
        let image = created(&MetadataImage::default(), &all);
        let filter = AclFilter { principal: Some(removed), ..AclFilter::default() };
        all.retain(|acl| !filter.matches(acl));
        let image = image.apply(&delete_acls(&image, &[filter]).records).unwrap().0;
        let snapshot = decode_records(&encode_records(&image.to_records())).unwrap();
        prop_assert_eq!(&MetadataImage::default().apply(&snapshot).unwrap().0, &image);

        let (user, resource) = (Principal::user("a"), Resource::topic(&name));
        let pattern = PatternFilter::Match;
        let covering = AclFilter { name: Some(name.clone()), pattern, ..AclFilter::default() };
        all.retain(|acl| covering.matches(acl) && acl.principal != "User:b");
        let expected = !all.is_empty() && all.iter().all(|it| it.permission == Permission::Allow);
        let verdict =
            Authorizer::default().decide(image.acls(), subject(&user), Operation::Read, resource);
        prop_assert_eq!(verdict.is_allowed(), expected);
    }
}
