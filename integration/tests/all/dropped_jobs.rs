//! Readers, replicas and mirrors of a queue's topic from which the cleaner has dropped jobs.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use actix::{Actor, Context, Handler, Recipient};
use futures_util::{StreamExt, TryStreamExt};
use ottla::client::{Client, Error, HandlerResult, TopicPartition};
use ottla::{Delivery, Engine, EngineError, Offset, StartAt, SubscriptionEnd};
use ottla_integration::raw::now_ms;
use ottla_integration::{OttlaCluster, OttlaOptions, RawClient, binary, wait_for};
use ottla_streams::Topology;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, Compression, DELIVER_AT_HEADER};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::connectors::rig::{self, Rest, content, expect};
use crate::monitoring::{monitored, run};

const LIMIT: Duration = Duration::from_secs(90);
const DAY_MS: i64 = 86_400_000;

const SETTINGS: [(&str, &str); 8] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "100"),
    ("log.cleaner.backoff.ms", "100"),
    ("log.cleaner.min.cleanable.ratio", "0"),
];

fn eager(options: OttlaOptions) -> OttlaOptions {
    SETTINGS.iter().fold(options, |all, (key, value)| all.set(key, value))
}

/// Runs commands against the broker at this port.
struct Site(u16);

impl Site {
    fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.0)
    }

    #[track_caller]
    fn succeed(&self, words: &str, input: &str) -> String {
        let done = run(words, &self.bootstrap(), input);
        assert_eq!(done.code, 0, "{words}: {done:?}");
        done.out
    }

    #[track_caller]
    fn await_jobs(&self, expected: &str) {
        let jobs = || run("consume jobs --to-end", &self.bootstrap(), "").out;
        wait_for(expected, LIMIT, || (jobs() == expected).then_some(()));
    }

    /// Writes a batch of jobs that are eight days old. All but `done` are due in a year.
    fn write_expired(&self, jobs: &[&str]) {
        let (mut batch, due) = (BatchBuilder::new(), (now_ms() + 365 * DAY_MS).to_string());
        for job in jobs {
            let header = (*job != "done").then_some((DELIVER_AT_HEADER, Some(due.as_bytes())));
            batch.push(
                now_ms() - 8 * DAY_MS,
                Some(b"key"),
                Some(job.as_bytes()),
                header.as_slice(),
            );
        }
        let batch = batch.build(Offset::ZERO, LeaderEpoch::NONE, Compression::None);
        let mut client = RawClient::connect(self.0).expect("a connection");
        client.send_batch("jobs", 0, -1, batch).expect("the batch is sent");
        assert_eq!(client.produced().expect("a response").error, 0);
    }

    /// Creates the queue `jobs`, with the distant job `first` at offset 0.
    fn create_queue(&self) {
        self.succeed("queues create jobs --group workers", "");
        self.write_expired(&["first"]);
    }

    /// Writes the offsets 1 to 4, of which only `second` is not due.
    fn write_more(&self) {
        self.write_expired(&["done", "done"]);
        self.write_expired(&["second", "done"]);
    }

    /// Finishes the jobs that are due, and waits until the cleaner has dropped them.
    fn work(&self) {
        self.succeed("console-share-consumer --topic jobs --group workers --max-messages 3", "");
        self.await_jobs("first\nsecond\n");
        // For a second, a read that starts at one of the newest batches still gets it whole.
        let newest = || run("cat -C -t jobs -o 3 -e -q", &self.bootstrap(), "").out;
        wait_for("the newest batch", LIMIT, || (newest() == "second\n").then_some(()));
    }
}

#[test]
#[ignore = "gate"]
fn a_sink_stays_before_dropped_jobs_and_a_new_one_gets_those_that_wait() {
    let directory = tempfile::tempdir().unwrap();
    let mut broker = eager(rig::options(directory.path())).start();
    let (site, rest) = (Site(broker.port()), Rest(broker.http().url()));
    let create = |rest: &Rest, name: &str, reset: Option<&str>| {
        let file = directory.path().join(name);
        let mut config = json!({"connector.class": "FileStreamSink", "topics": "jobs", "file": file,
            "value.converter": "StringConverter", "key.converter": "StringConverter"});
        if let Some(reset) = reset {
            config["consumer.override.auto.offset.reset"] = reset.into();
        }
        rest.create(name, &config);
    };
    let has = |name: &str, written| expect(written, || content(&directory.path().join(name)));
    site.create_queue();
    for (name, reset) in [("strict", None), ("lenient", Some("earliest"))] {
        create(&rest, name, reset);
        has(name, "first\n");
        rest.call("PUT", &format!("/connectors/{name}/pause"), &Value::Null);
        rest.wait_for(name, "PAUSED");
    }
    site.write_more();
    site.work();
    site.succeed("produce jobs", "new\n");
    broker.restart();

    let rest = Rest(broker.http().url());
    create(&rest, "fresh", None);
    for name in ["strict", "lenient"] {
        rest.call("PUT", &format!("/connectors/{name}/resume"), &Value::Null);
    }
    has("fresh", "first\nsecond\nnew\n");
    has("lenient", "first\nsecond\nnew\n");
    let warning = rest.task("lenient")["warning"].to_string();
    assert!(warning.contains("jobs-0 from 1 to 4"), "{warning}");
    let failed = rest.wait_for("strict", "FAILED");
    let trace = failed["trace"].as_str().unwrap();
    assert!(trace.contains("jobs-0 from 1 to 4"), "{trace}");
    has("strict", "first\n");

    let time = trace.trim_end_matches('`').rsplit('=').next();
    rest.call("PATCH", "/connectors/strict/config", &json!({"ottla.warnings.acknowledged": time}));
    has("strict", "first\nsecond\nnew\n");
    for name in ["strict", "fresh"] {
        assert_eq!(rest.wait_for(name, "RUNNING")["warning"], Value::Null);
    }
}

/// The jobs that a consumer gets until it has caught up. It fails at the job `refused`.
async fn consume(
    client: &Client,
    group: &str,
    refused: &'static str,
) -> Result<Vec<String>, Error> {
    let (sender, jobs) = std::sync::mpsc::channel();
    let consumer = client.topic::<Vec<u8>, String>("jobs").consume(group);
    let consumer = consumer.for_each(async move |job, _| match job.value == refused {
        true => Err(ottla::client::Permanent::error("refused")),
        false => sender.send(job.value).map_err(|_| "closed".into()),
    });
    let consumer = consumer.await?;
    consumer.caught_up().await?;
    consumer.stop().await?;
    Ok(jobs.try_iter().collect())
}

#[track_caller]
fn assert_gap(result: Result<Vec<String>, Error>) -> String {
    let error = result.expect_err("a gap");
    let Error::RecordsDeleted { gaps, .. } = &error else { panic!("{error}") };
    assert_eq!(gaps, &[(TopicPartition::new("jobs", 0), Offset(1)..Offset(5))]);
    error.to_string()
}

/// Runs a stream application until it has caught up.
async fn process(client: &Client, application: &str) -> HandlerResult {
    let app = Topology::new(application);
    app.stream::<String, String>("jobs").to("copies");
    let running = app.start(client).await?;
    running.caught_up().await?;
    Ok(running.stop().await?)
}

struct Collector(mpsc::UnboundedSender<Offset>);

impl Actor for Collector {
    type Context = Context<Self>;
}

impl Handler<Delivery> for Collector {
    type Result = ();

    fn handle(&mut self, delivery: Delivery, _: &mut Context<Self>) {
        delivery.records.iter().for_each(|record| _ = self.0.send(record.offset));
    }
}

/// The readers of the engine, with the group `members` at offset 1.
async fn check_engine_readers(engine: &Engine) -> HandlerResult {
    let (topic, (sender, mut offsets)) = (engine.topic("jobs"), mpsc::unbounded_channel());
    let subscriber: Recipient<Delivery> = Collector(sender).start().recipient();
    let is_gap = |end| {
        matches!(
            end,
            SubscriptionEnd::Failed(EngineError::JobsDropped {
                from: Offset(1),
                end: Offset(5),
                ..
            })
        )
    };
    let behind = BTreeMap::from([(0, Offset(1))]);
    engine.group("members").commit("jobs", &behind).await?;
    let member = engine.group("members").join(&["jobs"], subscriber.clone()).await?;
    assert!(is_gap(member.ended().await));
    assert!(is_gap(
        topic.subscribe(subscriber.clone(), StartAt::Offsets(behind.clone())).await?.ended().await
    ));
    let error = topic.partition(0).stream(Offset(1)).try_next().await.expect_err("a gap");
    assert!(is_gap(SubscriptionEnd::Failed(error)));

    // Each goes on as the error says, and gets the job that still waits.
    let accepting = topic.clone().accept_dropped_jobs();
    let record = accepting.partition(0).stream(Offset(1)).try_next().await?;
    assert_eq!(record.map(|it| it.offset), Some(Offset(3)));
    engine.group("members").reset("jobs", &behind).await?;
    let _member = engine.group("members").join(&["jobs"], subscriber.clone()).await?;
    assert_eq!(offsets.recv().await, Some(Offset(3)));
    let _subscription = accepting.subscribe(subscriber.clone(), StartAt::Offsets(behind)).await?;
    assert_eq!(offsets.recv().await, Some(Offset(3)));

    let waiting = [Offset(0), Offset(3)];
    let streamed = topic.partition(0).stream(Offset(0)).map_ok(|it| it.offset).take(2);
    assert_eq!(streamed.try_collect::<Vec<_>>().await?, waiting);
    let _subscription = topic.subscribe(subscriber.clone(), StartAt::Earliest).await?;
    assert_eq!([offsets.recv().await, offsets.recv().await], waiting.map(Some));
    let _member = engine.group("new members").join(&["jobs"], subscriber).await?;
    assert_eq!([offsets.recv().await, offsets.recv().await], waiting.map(Some));
    Ok(())
}

#[actix::test]
#[ignore = "gate"]
async fn rust_readers_stop_before_dropped_jobs_unless_they_began_later() -> HandlerResult {
    let engine =
        SETTINGS.iter().fold(Engine::ephemeral(), |it, (key, value)| it.config(*key, value));
    let engine = engine.start().await?;
    let (site, client) = (Site(engine.listeners()[0].bound.port()), engine.client());
    let test = async {
        site.create_queue();
        site.succeed("topics create copies --config retention.ms=-1", "");
        assert_eq!(consume(&client, "behind", "").await?, ["first"]);
        process(&client, "app").await?;
        site.write_more();
        site.work();

        let advice = assert_gap(consume(&client, "behind", "").await);
        site.succeed(advice.split_once("run: ottla ").unwrap().1, "");
        assert_eq!(consume(&client, "behind", "").await?, ["second"]);
        // A new group that is interrupted among the waiting jobs goes on there.
        let interrupted = consume(&client, "new", "second").await;
        assert!(matches!(interrupted, Err(Error::Record { .. })), "{interrupted:?}");
        assert_eq!(consume(&client, "new", "").await?, ["second"]);

        let advice = process(&client, "app").await.unwrap_err().to_string();
        assert!(advice.contains("1 to 4 of jobs-0"), "{advice}");
        site.succeed(advice.split_once("run: ottla ").unwrap().1, "");
        process(&client, "app").await?;
        process(&client, "new-app").await?;
        assert_eq!(site.succeed("consume copies --to-end", ""), "first\nsecond\n".repeat(2));
        check_engine_readers(&engine).await
    };
    timeout(2 * LIMIT, test).await??;
    engine.stop().await;
    Ok(())
}

#[tokio::test]
#[ignore = "gate"]
async fn a_new_replica_and_a_mirror_know_what_their_source_has_dropped() -> HandlerResult {
    let mut cluster = OttlaCluster::start(2, &eager(monitored()));
    let standby = eager(monitored()).start();
    let (source, copy) = (Site(cluster.node(1).port()), Site(standby.port()));
    source.succeed("topics --create --topic jobs --replica-assignment 1", "");
    source.create_queue();
    let client = Client::connect(&source.bootstrap()).await?;
    assert_eq!(consume(&client, "behind", "").await?, ["first"]);
    source.write_more();
    source.work();

    copy.succeed(&format!("mirror create old --from {}", source.bootstrap()), "");
    copy.await_jobs("first\nsecond\n");
    let admin = Client::connect(&copy.bootstrap()).await?.admin().await?;
    let ends = admin.dropped_ends(vec![TopicPartition::new("jobs", 0)]).await?;
    assert_eq!(Vec::from_iter(ends.into_values()), [Offset(5)]);

    let plan = tempfile::NamedTempFile::new()?;
    let moved =
        json!({"version": 1, "partitions": [{"topic": "jobs", "partition": 0, "replicas": [2]}]});
    std::fs::write(&plan, moved.to_string())?;
    let path = plan.path().display();
    source.succeed(&format!("reassign-partitions --execute --reassignment-json-file {path}"), "");
    wait_for("the move", LIMIT, || (cluster.partitions("jobs") == [(2, [2].into())]).then_some(()));
    assert_gap(timeout(LIMIT, consume(&client, "behind", "")).await?);
    Ok(())
}

#[tokio::test]
#[ignore = "gate"]
async fn a_restored_and_a_recovered_topic_know_which_jobs_were_dropped() -> HandlerResult {
    let bucket = tempfile::tempdir()?;
    let url = format!("file://{}", bucket.path().display());
    let mut broker = eager(monitored()).start();
    let site = Site(broker.port());
    site.create_queue();
    let client = Client::connect(&site.bootstrap()).await?;
    assert_eq!(consume(&client, "behind", "").await?, ["first"]);
    site.write_more();
    site.work();
    // The backup begins only now, so that it never had the dropped jobs.
    broker.set("ottla.remote.url", &url);
    broker.set("ottla.backup.enable", true);
    broker.restart();
    site.succeed("backup now", "");

    site.succeed("backup recover jobs --as recovered", "");
    let ends =
        client.admin().await?.dropped_ends(vec![TopicPartition::new("recovered", 0)]).await?;
    assert_eq!(Vec::from_iter(ends.into_values()), [Offset(5)]);

    broker.stop();
    std::fs::remove_dir_all(broker.data_dir())?;
    let mut restore = Command::new(binary::ottla());
    let restored = restore.args(["restore", &url, "--data"]).arg(broker.data_dir()).output()?;
    assert!(restored.status.success(), "{restored:?}");
    // Without further options, the restored node is a drill.
    broker.set("ottla.backup.enable", false);
    broker.start_again();
    assert_gap(timeout(LIMIT, consume(&client, "behind", "")).await?);
    Ok(())
}

#[test]
#[ignore = "gate"]
fn mirror_verify_excuses_dropped_jobs_but_no_other_old_record() {
    let brokers = [eager(monitored()).start(), eager(monitored()).start()];
    let [source, copy] = brokers.each_ref().map(|it| Site(it.port()));
    source.create_queue();
    source.write_more();
    copy.succeed(&format!("mirror create old --from {}", source.bootstrap()), "");
    copy.await_jobs("first\ndone\ndone\nsecond\ndone\n");
    source.write_expired(&["third"]);
    copy.await_jobs("first\ndone\ndone\nsecond\ndone\nthird\n");
    source.succeed("console-share-consumer --topic jobs --group workers --max-messages 3", "");
    source.await_jobs("first\nsecond\nthird\n");
    copy.succeed("mirror verify old", "");

    // A policy that is set by mistake removes jobs that still wait, since all have the same key.
    source.write_expired(&["fourth"]);
    copy.await_jobs("first\ndone\ndone\nsecond\ndone\nthird\nfourth\n");
    copy.succeed("mirror pause old", "");
    let alter = "configs --alter --topic jobs";
    source.succeed(
        &format!("{alter} --add-config cleanup.policy=compact,max.compaction.lag.ms=1"),
        "",
    );
    source.await_jobs("fourth\n");
    source.succeed(&format!("{alter} --delete-config cleanup.policy,max.compaction.lag.ms"), "");
    let done = run("mirror verify old", &copy.bootstrap(), "");
    assert!(done.code == 1 && done.out.contains("the source lacks offset 5"), "{done:?}");
}
