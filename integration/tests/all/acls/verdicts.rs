//! What `ottla doctor` and `ottla transactions` tell a user who lacks a right for a check.

use super::{populate, start};
use crate::monitoring::run;
use crate::transaction_tools::{End, transact};

#[test]
#[ignore = "gate"]
fn a_check_that_lacks_a_right_says_so_and_invents_no_fault() {
    let (broker, mut admin) = start();
    populate(&broker, &mut admin);
    let expect = |words: &str, code: i32, text: &str| {
        let done = run(words, &broker.bootstrap(), "");
        let said = done.out + &done.err;
        assert!(done.code == code && said.contains(text), "{words}: {said}");
        said
    };
    let deny = |right: &str| {
        expect(&format!("acls --add --deny-principal User:* --operation {right}"), 0, "")
    };
    for topic in ["__connect-status", "_schemas"] {
        assert_eq!(admin.create_topic(topic, 1).unwrap(), 0);
        deny(&format!("Read --topic {topic}"));
        expect("doctor", 0, &format!("needs Read on {topic}"));
    }

    transact(&broker.bootstrap(), "shop", 1, End::Never);
    deny("Describe --group hidden");
    expect("transactions", 0, "if they read committed: g");
    deny("Read --topic t");
    expect("doctor", 0, "(t-0) hang: that needs Read");
    assert!(!expect("transactions", 1, "needs Read").contains("No open transaction"));
    expect("acls --remove --force --topic t", 0, "");

    // The broker answers differently once the user cannot write abort markers.
    let markers = "Alter --operation ClusterAction --cluster --ignore last-administrator";
    for right in ["Describe --transactional-id shop", markers] {
        deny(right);
        expect("doctor", 0, "may not describe all transactional ids");
    }
}
