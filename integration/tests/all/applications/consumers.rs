//! The cases for the guarantees of supervised consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Barrier;

use super::*;

/// Counts records per key. It panics once for some records, after it has counted them.
#[derive(Clone)]
struct Counter {
    table: Table<i32, i32>,
    counts: BTreeMap<i32, i32>,
    panicked: Arc<Mutex<BTreeSet<i32>>>,
}

impl RecordHandler<i32, i32> for Counter {
    async fn started(&mut self) -> HandlerResult {
        self.table.sync().await?;
        self.counts.extend(self.table.entries()?);
        Ok(())
    }

    async fn handle(
        &mut self,
        record: TypedRecord<i32, i32>,
        output: &mut Output,
    ) -> HandlerResult {
        tokio::task::yield_now().await;
        let count = self.counts.entry(record.key).or_default();
        *count += 1;
        output.send(self.table.topic(), record.key, *count)?;
        assert!(record.value % 97 != 50 || !self.panicked.lock().insert(record.value), "planted");
        Ok(())
    }
}

pub(super) async fn counts_are_exact_through_panics_and_rebalances(
    client: Client,
) -> HandlerResult {
    count(client, "classic", 1).await
}

pub(super) async fn counts_are_exact_with_member_epochs(client: Client) -> HandlerResult {
    count(client, "consumer", 1).await
}

pub(super) async fn counts_are_exact_with_concurrent_handlers(client: Client) -> HandlerResult {
    count(client, "classic", 4).await
}

async fn count(client: Client, protocol: &str, handlers: usize) -> HandlerResult {
    let input =
        client.topic::<i32, i32>(&format!("app.events.{protocol}.{handlers}")).create(4).await?;
    let counts =
        client.topic::<i32, i32>(&format!("app.counts.{protocol}.{handlers}")).create(2).await?;
    let table = counts.table().await?;
    let counter = Counter { table, counts: BTreeMap::new(), panicked: Arc::default() };
    let start = |counter: Counter| {
        let builder = input.consume(input.name()).set("group.protocol", protocol);
        builder.concurrency(handlers).exactly_once().start(move || counter.clone())
    };
    let send = |from| input.send_all((from..from + 300).map(|n| (n % 10, n)));
    send(0).await?;
    let first = start(counter.clone()).await?;
    let second = start(counter.clone()).await?;
    until(|| !second.status().partitions.is_empty()).await;
    send(300).await?;
    until(|| second.status().handled > 0).await;
    drop(first);
    send(600).await?;
    second.caught_up().await?;
    until(|| second.status().lag == 0).await;
    assert_eq!(second.status().partitions, [0, 1, 2, 3]);
    assert_eq!(counter.panicked.lock().len(), 9);
    let written = read_all(&counts).await?;
    for key in 0..10 {
        assert!(written.iter().filter(|it| it.key == key).map(|it| it.value).eq(1..=90), "{key}");
    }
    Ok(())
}

pub(super) async fn concurrent_handlers_keep_the_order_of_each_key(
    client: Client,
) -> HandlerResult {
    let topic = client.topic::<u64, u64>("app.concurrent").create(1).await?;
    topic.send_all((0..1000).map(|n| (n % 50, n))).await?;
    let (seen, barrier) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Barrier::new(32)));
    let log = Arc::clone(&seen);
    let handler = async move |record: TypedRecord<u64, u64>, _: &mut Output| {
        if record.value < 32 {
            barrier.wait().await;
        }
        sleep(Duration::from_millis(record.value % 7)).await;
        log.lock().push(record.value);
        Ok(())
    };
    let first = topic.consume("app.concurrent").concurrency(32).for_each(handler.clone()).await?;
    until(|| first.status().handled > 100).await;
    first.stop().await?;
    topic.consume("app.concurrent").concurrency(64).for_each(handler).await?.caught_up().await?;
    for key in 0..50 {
        assert!(seen.lock().iter().copied().filter(|n| n % 50 == key).eq((key..1000).step_by(50)));
    }
    Ok(())
}

pub(super) async fn a_start_at_the_end_is_committed_before_any_record(
    client: Client,
) -> HandlerResult {
    let topic = client.topic::<(), String>("app.latest").create(1).await?;
    topic.send((), "old").await?;
    let builder = || topic.consume("app.latest").exactly_once().set("auto.offset.reset", "latest");
    let failing = builder().retries(0).for_each(async |_, _| Err("down".into())).await?;
    topic.send((), "new").await?;
    assert!(failing.stopped().await.is_err());
    let second = builder().for_each(async |_, _| Ok(())).await?;
    second.caught_up().await?;
    assert_eq!(second.status().handled, 1);
    Ok(())
}

/// Gives each member the partitions that its user data lists, and returns that data reversed.
struct Requested(Arc<Mutex<Option<Bytes>>>);

impl PartitionAssignor for Requested {
    fn name(&self) -> &str {
        "requested"
    }

    fn user_data(&self) -> Option<Bytes> {
        Some(vec![0, 2].into())
    }

    fn assign(
        &self,
        _: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> BTreeMap<String, MemberAssignment> {
        let assign = |member: &MemberSubscription| {
            let wanted = member.user_data.clone().unwrap();
            let partitions =
                wanted.iter().map(|it| TopicPartition::new("app.custom", (*it).into()));
            let mut assignment = MemberAssignment::new(partitions.collect());
            assignment.user_data = Some(wanted.iter().copied().rev().collect());
            (member.id.clone(), assignment)
        };
        members.iter().map(assign).collect()
    }

    fn on_assignment(&self, assignment: &MemberAssignment, _: i32) {
        self.0.lock().clone_from(&assignment.user_data);
    }
}

pub(super) async fn an_assignor_exchanges_user_data(client: Client) -> HandlerResult {
    let topic = client.topic::<(), ()>("app.custom").create(3).await?;
    let received = Arc::new(Mutex::new(None));
    let builder = topic.consume("app.custom").assignor(Requested(Arc::clone(&received)));
    assert_eq!(builder.for_each(async |_, _| Ok(())).await?.status().partitions, [0, 2]);
    assert_eq!(received.lock().as_deref(), Some(&[2, 0][..]));
    Ok(())
}
