//! The cases for bad records, failing handlers and wrong options.

use super::*;

async fn committed(client: &Client, group: &str) -> HandlerResult<Vec<Offset>> {
    Ok(client.admin().await?.group_offsets(group).await?.into_values().collect())
}

pub(super) async fn each_error_policy_accounts_for_a_bad_record(client: Client) -> HandlerResult {
    let raw = client.topic::<(), String>("app.bad").create(1).await?;
    raw.send_all(["0", "{", "2", "3", "4", "5", "6"].map(|text| ((), text))).await?;
    let topic = client.topic::<(), Json<u8>>(raw.name());
    let handler = async |record: TypedRecord<(), Json<u8>>, output: &mut Output| match *record.value
    {
        2 => Err("busy".into()),
        3 => Err(Permanent::error("no such item")),
        4 => panic!("planted"),
        5 => {
            output.push(NewRecord::new("app.large", vec![0; 2 << 20]));
            Ok(())
        }
        _ => Ok(()),
    };

    let stopping = topic.consume("app.stop").for_each(handler).await?;
    let error = stopping.stopped().await.unwrap_err().to_string();
    assert!(error.starts_with("topic app.bad, partition 0, offset 1: cannot decode"), "{error}");
    assert_eq!(stopping.status().state, TaskState::Failed);
    assert_eq!(committed(&client, "app.stop").await?, [Offset(1)]);

    for builder in [
        topic.consume("app.skip").on_error(ErrorPolicy::Skip),
        topic.consume("app.divert").dead_letters("app.letters"),
    ] {
        let consumer = builder.retries(2).for_each(handler).await?;
        consumer.caught_up().await?;
        assert_eq!((consumer.status().handled, consumer.status().failed), (2, 5));
    }
    let letters = read_all(&client.topic::<(), String>("app.letters")).await?;
    let expected = [
        "{ app.bad 0 1 1 cannot decode the value",
        "2 app.bad 0 2 3 busy",
        "3 app.bad 0 3 1 no such item",
        "4 app.bad 0 4 3 panicked: planted",
        "5 app.bad 0 5 1 cannot write to topic app.large: record too large",
    ];
    assert_eq!(letters.len(), expected.len());
    for (letter, expected) in letters.iter().zip(expected) {
        let headers = ["topic", "partition", "offset", "attempts", "message"]
            .map(|name| letter.header(&format!("ottla.error.{name}")).unwrap());
        let line = format!("{} {}", letter.value, String::from_utf8(headers.join(&b' '))?);
        assert!(line.starts_with(expected), "{line}");
    }
    Ok(())
}

pub(super) async fn a_consumer_stops_at_deleted_records(client: Client) -> HandlerResult {
    let topic = client.topic::<(), i32>("app.gap").create(1).await?;
    let start = |it: ConsumerBuilder<(), i32>| it.for_each(async |_, _| Ok(()));
    let handled = async |builder| {
        let consumer: ConsumerHandle = start(builder).await?;
        consumer.caught_up().await?;
        consumer.stop().await.map(|()| consumer.status().handled)
    };
    topic.send((), 0).await?;
    for group in ["app.gap", "app.gap.reset"] {
        handled(topic.consume(group)).await?;
    }
    topic.send_all((1..5).map(|n| ((), n))).await?;
    let (admin, first) = (client.admin().await?, TopicPartition::new("app.gap", 0));
    let starts = [(first.clone(), Offset(3))].into();
    admin.delete_records_of(&starts).await?;

    let error = handled(topic.consume("app.gap").on_error(ErrorPolicy::Skip)).await.unwrap_err();
    let Error::RecordsDeleted { gaps, .. } = &error else { panic!("{error}") };
    assert_eq!(gaps, &[(first, Offset(1)..Offset(3))]);
    assert_eq!(committed(&client, "app.gap").await?, [Offset(1)]);
    admin.alter_group_offsets("app.gap", &starts).await?;
    let explicit = topic.consume("app.gap.reset").set("auto.offset.reset", "earliest");
    for builder in [topic.consume("app.gap"), topic.consume("app.gap.new"), explicit] {
        assert_eq!(handled(builder).await?, 2);
    }
    Ok(())
}

/// Copies three records, and panics at the fourth.
struct Copier {
    to: TopicHandle<(), i32>,
    copied: u8,
}

impl actix::Actor for Copier {
    type Context = actix::Context<Self>;
}

impl actix::Handler<TypedRecord<(), i32>> for Copier {
    type Result = HandlerResult<Output>;

    fn handle(&mut self, record: TypedRecord<(), i32>, _: &mut Self::Context) -> Self::Result {
        assert!(self.copied < 3, "planted");
        self.copied += 1;
        let mut output = Output::new();
        output.send(&self.to, (), record.value)?;
        Ok(output)
    }
}

pub(super) async fn an_actor_is_rebuilt_after_a_panic(client: Client) -> HandlerResult {
    let topic = client.topic::<(), i32>("app.actor").create(1).await?;
    let copies = client.topic::<(), i32>("app.copies").create(1).await?;
    topic.send_all((0..10).map(|n| ((), n))).await?;
    let to = copies.clone();
    let factory = move || Copier { to: to.clone(), copied: 0 };
    let consumer = topic.consume("app.actor").start_actor(factory).await?;
    consumer.caught_up().await?;
    let status = consumer.status();
    assert_eq!((status.state, status.restarts), (TaskState::Running, 3));
    assert!(status.last_error.unwrap().to_string().ends_with("offset 9: panicked: planted"));
    assert!(read_all(&copies).await?.iter().map(|record| record.value).eq(0..10));
    Ok(())
}

/// Panics in `started` if it holds `true`, stops after one record, and panics in `stopped`.
struct ShortLived(bool);

impl actix::Actor for ShortLived {
    type Context = actix::Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        assert!(!self.0, "planted");
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        panic!("planted");
    }
}

impl actix::Handler<TypedRecord<(), i32>> for ShortLived {
    type Result = HandlerResult<Output>;

    fn handle(&mut self, _: TypedRecord<(), i32>, context: &mut Self::Context) -> Self::Result {
        actix::ActorContext::stop(context);
        Ok(Output::new())
    }
}

pub(super) async fn an_actor_that_ends_between_records_skips_none(client: Client) -> HandlerResult {
    let topic = client.topic::<(), i32>("app.ending").create(1).await?;
    topic.send_all((0..4).map(|n| ((), n))).await?;
    let fails = std::cell::Cell::new(true);
    let builder = topic.consume("app.ending").retries(0).on_error(ErrorPolicy::Skip);
    let consumer = builder.start_actor(move || ShortLived(fails.replace(!fails.get()))).await?;
    consumer.caught_up().await?;
    assert_eq!((consumer.status().handled, consumer.status().failed), (4, 0));
    Ok(())
}

pub(super) async fn a_stuck_handler_is_reported_and_not_committed(client: Client) -> HandlerResult {
    let topic = client.topic::<i32, ()>("app.stuck").create(1).await?;
    topic.send_all((0..5000).map(|n| (n, ()))).await?;
    let builder = topic.consume("app.stuck").concurrency(4).stuck_after(Duration::from_secs(1));
    let consumer = builder.for_each(async |record, _| match record.key {
        7 => std::future::pending().await,
        _ => Ok(()),
    });
    let consumer = consumer.await?;
    until(|| consumer.status().state == TaskState::Stuck && consumer.status().lag == 4993).await;
    let status = consumer.status();
    assert!(status.last_error.unwrap().to_string().contains("offset 7: the handler has not"));
    assert!((8..2000).contains(&status.handled), "{}", status.handled);
    consumer.stop().await?;
    assert_eq!(committed(&client, "app.stuck").await?, [Offset(7)]);
    Ok(())
}

pub(super) async fn mistakes_are_named_at_the_start(client: Client) -> HandlerResult {
    let topic = client.topic::<(), ()>("app.mistakes").create(1).await?;
    for (builder, expected) in [
        (client.topic("app.absent").consume("app.g"), "topic app.absent does not exist"),
        (topic.consume(""), "group id"),
        (topic.consume("app.g").concurrency(0), "concurrency"),
        (topic.consume("app.g").dead_letters(topic.name()), "its own dead-letter topic"),
        (topic.consume("app.g").set("sesion.timeout.ms", 1), "sesion.timeout.ms"),
        (topic.consume("app.g").set("session.timeout.ms", i32::MAX), "session"),
    ] {
        let error = builder.for_each(async |_, _| Ok(())).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    Ok(())
}
