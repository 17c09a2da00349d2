//! Group offsets before and after a promotion.

use super::{Site, options};

#[test]
fn offsets_follow_resets_and_late_commits_but_keep_local_progress() {
    let options = options().set("share.coordinator.state.topic.num.partitions", 1);
    let mut brokers = [options.clone().start(), options.start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    let set = |site: &Site, group: &str, offset: usize| {
        let target = format!("--group {group} --topic orders --to-offset {offset}");
        site.succeed(&format!("consumer-groups --reset-offsets {target} --execute"));
    };
    let expect = |group: &str, offset: usize| {
        let describe = format!("consumer-groups --describe --group {group}");
        copy.wait_for(&describe, &format!("orders 0 {offset} 5"));
    };
    source.feed("produce orders", "a\nb\nc\nd\ne\n");
    set(&source, "stays", 3);
    set(&source, "moved", 1);
    source
        .succeed("share-groups --reset-offsets --group jobs --topic orders --to-latest --execute");
    copy.mirror(&source);
    expect("stays", 3);
    expect("moved", 1);
    copy.wait_for("share-groups --describe --group jobs", "orders 0 5");

    set(&copy, "moved", 4);
    brokers[1].stop();
    set(&source, "moved", 2);
    set(&source, "stays", 1);
    brokers[1].start_again();
    expect("stays", 1);
    copy.succeed("mirror promote old --timeout 2m");
    brokers[1].stop();
    set(&source, "stays", 5);
    brokers[1].start_again();
    expect("stays", 5);
    expect("moved", 4);
}
