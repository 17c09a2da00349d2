//! What prevents a promotion, and what must not hold up the rest of a mirror.

use ottla_integration::tools::Python;
use serde_json::json;

use super::{Site, options};
use crate::transactions::Client;

fn commit(site: &Site, group: &str, offset: usize) {
    let target = format!("--group {group} --topic orders --to-offset {offset}");
    site.succeed(&format!("consumer-groups --reset-offsets {target} --execute"));
}

#[test]
fn an_obstacle_is_listed_by_a_dry_run_and_overridden_by_its_name() {
    let brokers = [options().with_http().start(), options().with_http().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    let route = "/subjects/orders-value/versions";
    brokers[0].http().post(route, &json!({"schema": "\"string\""})).ok();
    source.feed("produce orders", "first\n");
    copy.mirror(&source);
    copy.wait_for("mirror promote old --dry-run", "Nothing prevents");
    let promote = "mirror promote old --topic _schemas";
    copy.fail(&format!("{promote} --dry-run"), "[schemas:_schemas]");
    copy.fail(&format!("{promote} --ignore writes,schemas:orders"), "Nothing was promoted");
    copy.fail(&format!("{promote} --ignore all"), "The kinds are");
    copy.wait_for("mirror status old", "_schemas mirroring");
    let printed = copy.succeed(&format!("{promote} --ignore schemas:_schemas"));
    assert!(printed.contains("Warning: topic _schemas: both clusters"), "{printed}");
    let added =
        brokers[1].http().post("/subjects/other/versions", &json!({"schema": "\"long\""})).ok();
    assert_eq!(added["id"], 100_002);
}

#[test]
fn a_copy_without_the_retention_of_its_source_is_not_promoted() {
    let brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "first\n");
    copy.mirror(&source);
    copy.wait_for("configs --topic orders", "retention.ms");
    // A source that hides the setting leaves the copy like this.
    copy.succeed("configs --alter --topic orders --delete-config retention.ms");
    copy.wait_for("mirror promote old --dry-run", "[settings:orders]");
    copy.fail("mirror promote old", "Nothing was promoted");
    copy.succeed("configs --alter --topic orders --add-config retention.ms=-1");
    copy.succeed("mirror promote old --timeout 2m");
}

#[test]
fn a_topic_that_appears_during_a_pause_is_reported() {
    let brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "first\n");
    copy.mirror(&source);
    copy.succeed("mirror pause old");
    source.feed("produce refunds", "first\n");
    copy.wait_for("mirror status old", "refunds: is not copied");
    copy.fail("mirror verify old", "refunds: is not copied");
}

#[test]
#[ignore = "gate"]
fn a_topic_that_was_rolled_back_is_reported_and_copied_again() {
    let brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "first\n");
    copy.mirror(&source);
    copy.succeed("mirror promote old --topic orders");
    copy.succeed("topics delete orders");
    copy.fail("mirror verify old", "orders: was promoted and then deleted here");
    source.feed("produce orders", "second\n");
    copy.wait_for("mirror verify old", "Equal on both sides: 2 records");
}

#[test]
#[ignore = "gate"]
fn groups_follow_beside_a_hanging_transaction_and_a_failover_prints_their_positions() {
    let python = Python::fetch();
    let mut brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "a\nb\nc\n");
    commit(&source, "billing", 2);
    let mut client = Client::start(python.program("confluent.py"), &source.0, &["scratch"]);
    client.init("stuck", "stuck");
    client.write("stuck", &["scratch"], "undecided");
    copy.mirror(&source);
    copy.wait_for("consumer-groups --describe --group billing", "orders 0 2 3");
    copy.wait_for("mirror status old", "transactions are open at the source: scratch-0");

    brokers[0].kill();
    let failover = copy.json("mirror failover old");
    let position = json!({"group": "billing", "topic": "orders", "partition": 0, "offset": 2});
    assert_eq!(failover["positions"], json!([position]));
    assert_eq!(failover["differences"][0]["kind"], "transactions", "{failover}");
}

#[test]
#[ignore = "full"]
fn the_choice_of_groups_can_change_and_a_deleted_group_is_deleted_here() {
    let brokers = [options().start(), options().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    source.feed("produce orders", "a\nb\nc\n");
    commit(&source, "deleted", 1);
    commit(&source, "moved", 1);
    copy.succeed(&format!("mirror create old --from {} --group none", source.0));
    copy.succeed("mirror update old --group deleted,moved");
    for group in ["deleted", "moved"] {
        copy.wait_for(&format!("consumer-groups --describe --group {group}"), "orders 0 1 3");
    }
    commit(&copy, "moved", 2);
    source.succeed("consumer-groups --delete --group moved --group deleted");
    crate::transactions_exactly_once::wait_slowly("the deletion", || {
        (copy.succeed("consumer-groups --list") == "moved\n").then_some(())
    });
}
