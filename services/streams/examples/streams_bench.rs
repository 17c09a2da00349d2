//! The Rust side of `benches/compare streams`: the measured application, and the load for it and
//! for its Java counterpart.
//!
//! ```text
//! streams_bench create BOOTSTRAP WORKLOAD KEYS ROW_BYTES
//! streams_bench run    BOOTSTRAP WORKLOAD STATE_DIR BUDGET_MIB
//! streams_bench feed   BOOTSTRAP WORKLOAD KEYS RECORDS ROUNDS
//! ```
//!
//! `feed` prints a line after each round, once the committed output is exactly as expected.

use std::time::Duration;

use ottla_client::machine::partition_for_key;
use ottla_client::{BoxError, Client, Codec, TopicPartition};
use ottla_streams::{Topology, Windows};
use ottla_wire::base::HashMap;
use ottla_wire::record::BatchBuilder;

const PARTITIONS: i32 = 4;
const WORDS_PER_LINE: u64 = 5;
const START_MS: i64 = 1_700_000_000_000;

fn key(number: u64) -> String {
    format!("{:08x}", (number as u32).wrapping_mul(0x9e37_79b1))
}

fn random_key(number: u64, keys: u64) -> String {
    key((number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24) % keys)
}

async fn run(client: &Client, workload: &str, directory: &str, mib: usize) -> Result<(), BoxError> {
    let app = Topology::new("bench").state_dir(directory).memory_budget(mib << 20);
    let mut input = app.stream::<String, String>("input");
    if workload == "rekeyed-window" {
        input = input.select_key(|_, line| line[..8].to_owned());
    }
    match workload {
        "word-count" => input
            .flat_map_values(|line| line.split(' ').map(String::from).collect::<Vec<_>>())
            .group_by(|_, word| word.clone())
            .count("counts")
            .to("output"),
        "window" | "rekeyed-window" => input
            .windowed_by(Windows::tumbling(Duration::from_secs(10), Duration::from_secs(1)))
            .aggregate("sums", 0, |sum, value| sum + value.len() as i64)
            .to_stream()
            .to("output"),
        _ => input
            .join("join", &app.table::<String, String>("rows", "table"), |a, b| {
                [a.as_str(), b].concat()
            })
            .to("output"),
    }
    Ok(app.start(client).await?.stopped().await?)
}

async fn write(
    client: &Client,
    topic: &str,
    records: impl Iterator<Item = (String, String, i64)>,
) -> Result<(), BoxError> {
    let (producer, mut records) = (client.producer().await?, records.peekable());
    while records.peek().is_some() {
        let (mut batches, mut sent) = (vec![BatchBuilder::new(); PARTITIONS as usize], Vec::new());
        for (key, value, time) in &mut records {
            let batch = &mut batches[partition_for_key(key.as_bytes(), PARTITIONS) as usize];
            if batch.push(time, Some(key.as_bytes()), Some(value.as_bytes()), &[]).size_in_bytes()
                > 64 << 10
            {
                break;
            }
        }
        for (partition, batch) in (0..).zip(batches).filter(|it| !it.1.is_empty()) {
            sent.push(producer.send_batch(TopicPartition::new(topic, partition), batch).await?);
        }
        futures_util::future::try_join_all(sent).await?;
    }
    Ok(())
}

async fn create(client: &Client, workload: &str, keys: u64, bytes: usize) -> Result<(), BoxError> {
    for topic in ["input", "table", "output"] {
        client.topic::<(), ()>(topic).create(PARTITIONS).await?;
    }
    let rows = (0..keys).filter(|_| workload == "join");
    write(client, "table", rows.map(|it| (key(it), "r".repeat(bytes), START_MS - 1))).await
}

async fn feed(
    client: &Client,
    workload: &str,
    [keys, records, rounds]: [u64; 3],
) -> Result<(), BoxError> {
    let consumer = client.consumer(client.consumer_config(None)).await?;
    let partitions = Vec::from_iter((0..PARTITIONS).map(|it| TopicPartition::new("output", it)));
    consumer.assign(&partitions);
    for (partition, end) in consumer.end_offsets(&partitions).await? {
        consumer.seek(&partition, end)?;
    }
    // Each input record adds this much to the sum of all results.
    let weight = match workload {
        "word-count" => WORDS_PER_LINE,
        "window" | "rekeyed-window" => WORDS_PER_LINE * 9 - 1,
        _ => 1,
    };
    let (mut latest, mut total) = (HashMap::<Vec<u8>, i64>::default(), 0);
    for round in 1..=rounds {
        let input = ((round - 1) * records..round * records).map(|it| {
            let words =
                (0..WORDS_PER_LINE).map(|word| random_key(it * WORDS_PER_LINE + word, keys));
            (random_key(it, keys), Vec::from_iter(words).join(" "), START_MS + it as i64 / 100)
        });
        write(client, "input", input).await?;
        let expected = (round * records * weight) as i64;
        while total < expected {
            let found = consumer.poll(Duration::from_secs(120)).await?;
            if found.is_empty() {
                break;
            }
            for record in found {
                if workload == "join" {
                    total += 1;
                    continue;
                }
                let value = i64::decode_nullable(record.value.as_deref())?;
                total += value
                    - latest.insert(record.key.unwrap_or_default().to_vec(), value).unwrap_or(0);
            }
        }
        assert_eq!(total, expected, "the sum of the results");
        println!("round {round}");
    }
    Ok(())
}

#[actix::main]
async fn main() -> Result<(), BoxError> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [command, address, workload, a, b, rest @ ..] = &arguments[..] else {
        return Err("run benches/compare streams".into());
    };
    let client = Client::connect(address).await?;
    match (command.as_str(), rest) {
        ("create", []) => create(&client, workload, a.parse()?, b.parse()?).await,
        ("run", []) => run(&client, workload, a, b.parse()?).await,
        ("feed", [c]) => feed(&client, workload, [a.parse()?, b.parse()?, c.parse()?]).await,
        _ => Err("run benches/compare streams".into()),
    }
}
