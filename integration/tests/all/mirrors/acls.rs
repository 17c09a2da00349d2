//! Copied ACLs in a cluster that has topics of its own.

use ottla_config::AuthorizerSettings;

use super::{Site, options};

#[test]
#[ignore = "gate"]
fn copied_acls_change_no_right_to_a_local_topic_unasked() {
    let secured = options()
        .set("authorizer.class.name", AuthorizerSettings::CLASS_NAME)
        .set("super.users", "User:ANONYMOUS");
    let brokers = [secured.clone().start(), secured.start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    let reads = |user: &str, topic: &str| {
        let words = format!("acls --explain User:{user} Read {topic}");
        crate::monitoring::run(&words, &copy.0, "").out.starts_with("ALLOWED")
    };
    source.succeed("topics create orders");
    copy.succeed("topics create payroll");
    source.succeed("acls --add --allow-principal User:ann --operation Read --topic *");

    let create = format!("mirror create old --from {} --topic orders.* --acls", source.0);
    for more in ["", " --dry-run", " --adopt", " --ignore acls:other"] {
        copy.fail(&format!("{create}{more}"), "rights to 1 local topic: payroll");
    }
    assert!(!copy.succeed("mirror list").contains("old") && !reads("ann", "orders"));
    copy.succeed(&format!("{create} --ignore acls:payroll"));
    copy.wait_for("mirror status old", "also apply to local topics");
    assert!(reads("ann", "payroll"));

    // Once it is removed here, it returns only for the mirrored topics, and so does a later Deny.
    copy.succeed("acls --remove --force --allow-principal User:ann --operation Read --topic *");
    copy.succeed("acls --add --allow-principal User:bob --operation Read --topic *");
    source.succeed("acls --add --deny-principal User:bob --operation Read --topic *");
    source.succeed("topics create orders.new");
    copy.wait_for("topics list", "orders.new");
    copy.wait_for("doctor", "apply only to mirrored ones here");
    for (topic, is_mirrored) in [("orders", true), ("orders.new", true), ("payroll", false)] {
        assert_eq!([reads("ann", topic), reads("bob", topic)], [is_mirrored, !is_mirrored]);
    }

    source.succeed("topics create clicks");
    copy.succeed(&format!(
        "mirror create new --from {} --topic clicks --acls --narrow-acls",
        source.0
    ));
    assert!(reads("ann", "clicks") && !reads("ann", "payroll"));
}
