//! The registry of an embedded engine: typed topics, and validation of the engine's own writes.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla::schemas::{Definition, Format, JsonStyle, Registered};
use ottla::{Batch, Compression, Engine};
use ottla_client::admin::{ConfigChange, ResourceKind};
use serde_json::json;

fn trip(fields: &[&str]) -> Definition {
    let fields: Vec<_> =
        fields.iter().map(|it| json!({"name": it, "type": "long", "default": 7})).collect();
    Definition::new(
        Format::Avro,
        json!({"type": "record", "name": "a.Trip", "fields": fields}).to_string(),
    )
}

async fn set(engine: &Engine, key: &str, value: &str) -> Result<(), String> {
    engine.client().topic::<(), ()>("trips").create(1).await.unwrap();
    let (admin, change) =
        (engine.client().admin().await.unwrap(), [ConfigChange::Set(key.into(), value.into())]);
    admin
        .alter_configs(ResourceKind::Topic, "trips", &change)
        .await
        .unwrap()
        .map_err(|it| it.to_string())
}

#[actix::test]
async fn handles_are_validated_in_order_and_by_each_strategy() {
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    set(&engine, "confluent.value.schema.validation", "true").await.unwrap();
    let (registry, log) = (engine.registry(), engine.topic("trips").partition(0));
    let append = async |value: &[u8]| {
        let batch = Batch::value(value).compressed(Compression::Lz4);
        log.append(batch).await.map(drop).map_err(|it| it.to_string())
    };
    for (strategy, subject) in
        [("Topic", "trips-value"), ("Record", "a.Trip"), ("TopicRecord", "trips-a.Trip")]
    {
        set(&engine, "confluent.value.subject.name.strategy", &format!("{strategy}NameStrategy"))
            .await
            .unwrap();
        let error = append(&[0, 0, 0, 0, 1]).await.unwrap_err();
        assert!(error.contains(&format!("schema 1 is not registered under {subject}")), "{error}");
        assert_eq!(registry.register(subject, &trip(&["km"])).await, Ok(1));
        append(&[0, 0, 0, 0, 1]).await.unwrap();
    }
    set(&engine, "ottla.value.payload.validation", "true").await.unwrap();
    assert!(append(&[0, 0, 0, 0, 1]).await.unwrap_err().contains("field km"));
    // A last byte from 128 on announces another.
    let values: Vec<_> = (0..60_u8).map(|it| [0, 0, 0, 0, 1, it + it % 2 * 128]).collect();
    let results = join_all(values.iter().map(|it| append(it))).await;
    assert!(results.iter().enumerate().all(|(at, it)| it.is_ok() == (at % 2 == 0)));
    let stored = log.read(ottla::Offset(3)).await.unwrap().records;
    assert!(stored.iter().map(|it| it.value.as_ref().unwrap()[5]).eq((0..60).step_by(2)));
    let typed = engine.client().topic::<String, String>("trips");
    typed.delete("key").await.unwrap();
    set(&engine, "confluent.key.schema.validation", "true").await.unwrap();
    assert!(typed.delete("key").await.unwrap_err().to_string().contains("invalid key"));
    engine.stop().await;
}

#[actix::test]
async fn a_table_reads_older_and_newer_versions_as_its_own_type() {
    type Trip = BTreeMap<String, i64>;
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let (registry, client) = (engine.registry(), engine.client());
    let trips = client.topic::<i32, Registered<Trip>>("trips").create_compacted(1).await.unwrap();
    let expected = Registered(Trip::from([("km".into(), 3), ("stops".into(), 7)]));
    assert!(trips.send(0, &expected).await.unwrap_err().to_string().contains("Registry::bind"));
    registry.bind::<Trip>("trips-value", &trip(&["km", "stops"])).await.unwrap();
    let table = trips.table().await.unwrap();
    table.put(1, &expected).await.unwrap();
    for fields in [&["km"][..], &["fare", "stops", "km"]] {
        let id = registry.register("trips-value", &trip(fields)).await.unwrap();
        let bytes = registry.encode(id, &json!({"km": 3}), JsonStyle::Plain).await.unwrap();
        client.topic::<i32, Vec<u8>>("trips").send(id, bytes).await.unwrap();
        assert!(registry.bind_id::<Trip>(id).await.is_err());
    }
    table.sync().await.unwrap();
    assert_eq!(table.entries().unwrap(), [1, 2, 3].map(|id| (id, expected.clone())));
    engine.stop().await;
    assert!(registry.subjects().await.is_err());
}

#[actix::test]
async fn a_stream_writes_to_a_validated_topic_in_transactions() {
    type Trip = BTreeMap<String, i32>;
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let (client, state) = (engine.client(), tempfile::tempdir().unwrap());
    set(&engine, "ottla.value.payload.validation", "true").await.unwrap();
    engine.registry().bind::<Trip>("trips-value", &trip(&["km"])).await.unwrap();
    let of = |km: i32| Registered(Trip::from([("km".to_owned(), km)]));
    let legs = client.topic::<i32, Registered<Trip>>("legs").create(1).await.unwrap();
    let app = ottla::streams::Topology::new("fleet").state_dir(state.path());
    app.stream(&legs)
        .aggregate("sums", of(0), move |sum, leg| of(sum["km"] + leg["km"]))
        .to("trips");
    let running = app.start(&client).await.unwrap();
    for km in [2, 3] {
        legs.send(1, of(km)).await.unwrap();
    }
    running.caught_up().await.unwrap();
    running.stop().await.unwrap();
    let trips = client.topic::<i32, Registered<Trip>>("trips").table().await.unwrap();
    assert_eq!(trips.get(1).unwrap(), Some(of(5)));
    engine.stop().await;
}

#[actix::test]
async fn two_engines_share_a_binding_unless_their_schemas_differ() {
    type Trip = BTreeMap<String, u32>;
    let value = Trip::from([("km".to_owned(), 3)]);
    let mut engines = Vec::new();
    for (added, is_ambiguous) in [("fare", false), ("stops", true)] {
        let engine = Engine::ephemeral().without_listener().start().await.unwrap();
        let registry = engine.registry();
        registry.bind::<Trip>("trips-value", &trip(&["km"])).await.unwrap();
        let trips = engine.client().topic::<i32, Registered<Trip>>("trips");
        trips.send(1, Registered(&value)).await.unwrap();
        assert_eq!(trips.table().await.unwrap().get(1).unwrap().as_deref(), Some(&value));
        let id = registry.register("trips-value", &trip(&[added, "km"])).await.unwrap();
        let bytes = registry.encode(id, &json!({"km": 3}), JsonStyle::Plain).await.unwrap();
        engine.client().topic::<i32, Vec<u8>>("trips").send(2, bytes).await.unwrap();
        assert_eq!(trips.table().await.is_err(), is_ambiguous);
        engines.push(engine);
    }
    for engine in engines {
        engine.stop().await;
    }
}

#[actix::test]
async fn a_forgotten_binding_skips_no_record() {
    use ottla::client::ErrorPolicy::Skip;
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let client = engine.client();
    client.topic::<i32, i32>("trips").send(1, 1).await.unwrap();
    let trips = client.topic::<i32, Registered<char>>("trips");
    let consumer = trips.consume("g").on_error(Skip).for_each(async |_, _| Ok(()));
    let app = ottla::streams::Topology::new("fleet").on_error(Skip);
    app.stream(&trips);
    for error in [
        trips.table().skip_undecodable().await.unwrap_err().to_string(),
        async { consumer.await?.caught_up().await }.await.unwrap_err().to_string(),
        app.start(&client).await.unwrap().caught_up().await.unwrap_err().to_string(),
    ] {
        assert!(error.contains("Registry::bind"), "{error}");
    }
    engine.stop().await;
}

#[actix::test]
async fn state_is_not_read_with_another_key_schema() {
    type Old = BTreeMap<String, u16>;
    type New = BTreeMap<String, i16>;
    let engine = Engine::ephemeral().without_listener().start().await.unwrap();
    let client = engine.client();
    engine.registry().bind::<Old>("trips-key", &trip(&["km"])).await.unwrap();
    engine.registry().bind::<New>("trips-key", &trip(&["km", "stops"])).await.unwrap();
    let trips = client.topic::<Registered<Old>, ()>("trips");
    trips.send(Registered(Old::from([("km".to_owned(), 3)])), ()).await.unwrap();
    let app = ottla::streams::Topology::new("fleet");
    app.stream(&trips).count("counts");
    app.start(&client).await.unwrap().caught_up().await.unwrap();
    let app = ottla::streams::Topology::new("fleet");
    app.stream::<Registered<New>, ()>("trips").count("counts");
    let error = app.start(&client).await.unwrap_err().to_string();
    assert!(error.contains("bind_id(1)"), "{error}");
    engine.stop().await;
}
