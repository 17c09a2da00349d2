//! A queue moves with its settings and its finished jobs, also across an upgrade.

use ottla_integration::OttlaOptions;

use super::{Site, options};
use crate::upgrade::previous_release;

const WORK: &str = "console-share-consumer --topic jobs --group workers --max-messages";
const SETTINGS: &str = "configs --describe --group workers";
const DRY_RUN: &str = "mirror promote old --dry-run";

fn with_queues() -> OttlaOptions {
    options().set("share.coordinator.state.topic.num.partitions", 1)
}

/// Creates a queue whose first job is due in the far future, and finishes the three after it.
fn work_behind_a_delayed_job(site: &Site) {
    site.succeed(
        "topics create jobs --config ottla.delayed.delivery.enable=true --config retention.ms=-1",
    );
    site.succeed("queues create jobs --group workers");
    let in_a_year = ottla_integration::raw::now_ms() + 365 * 86_400_000;
    site.feed(&format!("cat -P -t jobs -H ottla.deliver.at={in_a_year}"), "later\n");
    site.feed("produce jobs", "a\nb\nc\n");
    assert_eq!(site.succeed(&format!("{WORK} 3")), "a\nb\nc\n");
}

#[test]
#[ignore = "gate"]
fn finished_jobs_stay_finished_and_only_changed_settings_follow() {
    let brokers = [with_queues().start(), with_queues().start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    work_behind_a_delayed_job(&source);
    copy.mirror(&source);
    copy.wait_for(SETTINGS, "errors.deadletterqueue.topic.name=dlq.workers");
    let alter = "configs --alter --group workers";
    copy.succeed(&format!("{alter} --add-config ottla.share.backoff.ms=7"));
    source.succeed(&format!("{alter} --delete-config share.isolation.level"));
    source.feed("produce jobs", "d\n");
    assert_eq!(source.succeed(&format!("{WORK} 1")), "d\n");

    copy.succeed("mirror promote old --timeout 2m");
    let settings = copy.succeed(SETTINGS);
    assert!(settings.contains("backoff.ms=7") && !settings.contains("isolation"), "{settings}");
    copy.feed("produce jobs", "failing\n");
    assert_eq!(copy.succeed(&format!("{WORK} 1 --reject")), "failing\n");
    copy.wait_for_end("dlq.workers", 1);
}

#[test]
#[ignore = "full: previous release"]
fn a_mirror_of_the_previous_release_resumes_after_each_side_is_upgraded() {
    let mut brokers = [(); 2].map(|()| with_queues().binary(previous_release()).start());
    let [source, copy] = brokers.each_ref().map(|it| Site(it.bootstrap()));
    let mut upgrade = |index: usize| {
        brokers[index].stop();
        brokers[index].set_binary(None);
        brokers[index].start_again();
    };
    let consume = "consume orders --group billing --max-messages 1";
    let describe = "consumer-groups --describe --group billing";
    work_behind_a_delayed_job(&source);
    // The fetcher asks for only the header of so large a batch.
    source.feed("produce orders", &format!("{}\n", "first".repeat(2_000)));
    source.succeed(consume);
    copy.mirror(&source);
    copy.wait_for(describe, "orders 0 1 1");

    upgrade(1);
    source.feed("produce orders", "second\nthird\n");
    source.succeed(consume);
    copy.wait_for(describe, "orders 0 2 3");
    // The copied retention is the source's default, and so waits for queues.
    copy.wait_for("configs --topic orders", "ottla.queue.max.expired.bytes=-2");
    copy.wait_for(SETTINGS, "errors.deadletterqueue.topic.name=dlq.workers");
    copy.wait_for(DRY_RUN, "Nothing prevents the promotion");
    let report = copy.succeed(DRY_RUN);
    assert!(!report.contains("finished jobs"), "{report}");
    copy.succeed("mirror delete old");
    copy.feed("produce orders", "rehearsal\n");
    copy.succeed(&format!("mirror create old --from {} --adopt --yes", source.0));

    upgrade(0);
    copy.wait_for("mirror verify old", "Equal on both sides: 7 records");
    copy.succeed("mirror promote old --timeout 2m");
    assert_eq!(copy.succeed(consume), "third\n");
    copy.feed("produce jobs", "new\n");
    assert_eq!(copy.succeed(&format!("{WORK} 1")), "new\n");
}
