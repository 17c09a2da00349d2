//! The benchmarks of a comparison, written as command lines that users can also run by hand.

use crate::handshake::Protocol;

/// One benchmark of a comparison, and one row of its result table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    /// The benchmark's label. `PART` and `CONN` are replaced by the partition and connection
    /// counts.
    label: &'static str,
    /// The arguments to `ottla bench`. `expand_placeholders` replaces `TIME`, `FILL`, `TENTH`,
    /// `JIT`, `PART` and `CONN` with durations and sizes.
    command: &'static str,
    /// The equivalent arguments for NATS, if a fair comparison is possible.
    nats: Option<&'static str>,
    /// The arguments of an unmeasured background load on the same broker.
    background: Option<&'static str>,
    /// Whether this benchmark also runs with `--short`.
    pub(super) short: bool,
    /// How to compute the benchmark's minimum CPU cost if the bare (baseline) server has no result
    /// for it.
    pub(super) floor: Floor,
}

/// How a benchmark's minimum CPU cost is computed from plain socket and file measurements, when the
/// bare (baseline) server has no result for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Floor {
    None,
    /// The CPU time to receive, append and checksum the bytes of one request.
    Append,
    /// The server's CPU time for one round trip on a plain socket.
    RoundTrip,
    /// The CPU time to send one megabyte with `sendfile`.
    SendFile,
}

const fn row(label: &'static str, command: &'static str, floor: Floor) -> Row {
    Row { label, command, nats: Option::None, background: Option::None, short: false, floor }
}

const fn both(label: &'static str, command: &'static str, floor: Floor) -> Row {
    Row { short: true, ..row(label, command, floor) }
}

impl Row {
    const fn nats(self, command: &'static str) -> Self {
        Self { nats: Some(command), ..self }
    }

    const fn background(self, command: &'static str) -> Self {
        Self { background: Some(command), ..self }
    }
}

const WARM_UP: &str = "warm-up";

use Floor::{Append, None, RoundTrip, SendFile};

/// All benchmarks of a comparison, in the order in which they run. For fairness, a NATS publisher's
/// limit on unacknowledged messages is at least that of the Kafka producer in the same benchmark.
/// Each NATS connection writes to a single stream, so four connections use four streams where the
/// Kafka topic has 16 partitions.
pub(super) const ROWS: &[Row] = &[
    both("rss-idle", "idle --after 1 --seconds 4", None).nats("idle --after 1 --seconds 4"),
    both(WARM_UP, "produce --partitions 4 --seconds JIT --warmup 0", None)
        .nats("nats produce --streams 4 --seconds JIT --warmup 0"),
    both("produce-100Bx150-p1-acks1", "produce TIME", Append)
        .nats("nats produce TIME --in-flight 750"),
    row("produce-100Bx150-p1-acksall", "produce TIME --acks all", Append),
    row("produce-100Bx150-p1-acks0", "produce TIME --acks 0", Append),
    both("produce-100Bx150-p16-acks1", "produce TIME --partitions 16", Append)
        .nats("nats produce TIME --streams 4 --in-flight 750"),
    row("produce-100Bx150-p1000-acks1", "produce TIME --partitions 1000 --prime", Append),
    row("produce-1KBx16-p1-acks1", "produce TIME --record-size 1000 --batch-records 16", Append)
        .nats("nats produce TIME --record-size 1000 --in-flight 750"),
    both(
        "produce-1KBx16-p16-acks1",
        "produce TIME --partitions 16 --record-size 1000 --batch-records 16",
        Append,
    )
    .nats("nats produce TIME --streams 4 --record-size 1000 --in-flight 750"),
    row(
        "produce-1KBx16-p16-acksall",
        "produce TIME --partitions 16 --record-size 1000 --batch-records 16 --acks all",
        Append,
    ),
    row(
        "produce-1KBx16-p1000-acks1",
        "produce TIME --partitions 1000 --prime --record-size 1000 --batch-records 16",
        Append,
    ),
    row(
        "produce-1KBx1000-p1-acks1",
        "produce TIME --record-size 1000 --batch-records 1000 --in-flight 2",
        Append,
    ),
    both(
        "produce-1KBx1000-p16-acksall",
        "produce TIME --partitions 16 --record-size 1000 --batch-records 1000 --in-flight 2 \
         --acks all",
        Append,
    ),
    both(
        "single-100B-64conn-sync",
        "produce TIME --partitions 16 --connections 64 --in-flight 1 --batch-records 1",
        RoundTrip,
    )
    .nats("nats produce TIME --streams 16 --connections 64 --in-flight 1"),
    both(
        "single-100B-64conn-pipelined",
        "produce TIME --partitions 16 --connections 64 --in-flight 10 --batch-records 1",
        None,
    )
    .nats("nats produce TIME --streams 16 --connections 64 --in-flight 10"),
    row(
        "single-100B-1conn-sync",
        "produce TIME --connections 1 --in-flight 1 --batch-records 1",
        RoundTrip,
    )
    .nats("nats produce TIME --connections 1 --in-flight 1"),
    both(
        "rate-20MBs-1KBx16-p16",
        "produce TIME --partitions 16 --in-flight 100 --record-size 1000 --batch-records 16 \
         --rate 20000",
        Append,
    )
    .nats("nats produce TIME --streams 4 --in-flight 1600 --record-size 1000 --rate 20000"),
    row(
        "rate-20MBs-100Bx150-p16-all",
        "produce TIME --partitions 16 --in-flight 100 --acks all --rate 200000",
        Append,
    ),
    row(
        "single-200-per-s-beside-390MBs",
        "produce TIME --partitions 8 --prime --batch-records 1 --rate 200",
        None,
    )
    .background(
        "produce TIME --partitions 2 --in-flight 2 --record-size 10000 --batch-records 50 \
         --rate 39000",
    ),
    row(
        "fsync-100B-64conn",
        "produce TIME --connections 64 --in-flight 1 --batch-records 1 --acks all \
         --topic-config flush.messages=1",
        None,
    ),
    row("application-30k-lz4-p12", "application TIME --partitions 12 --compression-type lz4", None),
    both("tail-1000-per-s", "e2e TIME --rate 1000", None).nats("nats e2e TIME --rate 1000"),
    both(
        "consume-1KBx16-p1-1conn",
        "consume TIME --topic compare-p1 --keep --fill FILL --record-size 1000 --batch-records 16",
        SendFile,
    )
    .nats(
        "nats consume TIME --stream compare-p1 --keep --fill FILL --record-size 1000 --batch 1000",
    ),
    row(
        "consume-1KBx16-p1-160KB",
        "consume TIME --topic compare-p1 --keep --fill FILL --record-size 1000 --batch-records 16 \
         --max-partition-fetch-bytes 163840",
        SendFile,
    )
    .nats(
        "nats consume TIME --stream compare-p1 --keep --fill FILL --record-size 1000 --batch 160",
    ),
    row(
        "consume-1KBx16-p1-16KB",
        "consume TIME --topic compare-p1 --keep --fill FILL --record-size 1000 --batch-records 16 \
         --max-partition-fetch-bytes 16384",
        SendFile,
    )
    .nats("nats consume TIME --stream compare-p1 --keep --fill FILL --record-size 1000 --batch 16"),
    row(
        "consume-1KBx16-p1-4conn",
        "consume TIME --topic compare-p1 --keep --fill FILL --record-size 1000 --batch-records 16 \
         --connections 4 --threads 4",
        SendFile,
    )
    .nats(
        "nats consume TIME --stream compare-p1 --keep --fill FILL --record-size 1000 --batch 1000 \
         --connections 4 --threads 4",
    ),
    row(
        "consume-1KBx16-p1-verify",
        "consume --topic compare-p1 --keep --fill FILL --record-size 1000 --batch-records 16 \
         --once --verify",
        SendFile,
    ),
    both(
        "consume-100Bx150-p16-4conn",
        "consume TIME --topic compare-p16 --keep --fill FILL --partitions 16 --connections 4 \
         --threads 4",
        SendFile,
    )
    .nats(
        "nats consume TIME --stream compare-p4 --streams 4 --keep --fill TENTH --batch 1000 \
         --connections 4 --threads 4",
    ),
    both("topics-PART", "topics --partitions PART", None),
    both("conns-CONN", "conns --connections CONN", None).nats("nats conns --connections CONN"),
    row("batching", "batching", None),
    both("rss-after", "idle --after 2 --seconds 4", None).nats("idle --after 2 --seconds 4"),
];

/// The further warm-up of the other broker, without which Kafka reaches only a fraction of its rate
/// on a slow processor. The limited rates leave CPU time for the JIT compiler.
pub(super) const JIT_WARM_UP: &[Row] = &[
    row(WARM_UP, "produce --seconds JIT --partitions 16 --rate 300000", None),
    row(WARM_UP, "e2e --seconds JIT --rate 1000", None),
    row(WARM_UP, "consume --seconds JIT --fill TENTH --record-size 1000 --batch-records 16", None),
    row(
        WARM_UP,
        "produce --seconds JIT --partitions 16 --connections 64 --in-flight 1 --batch-records 1",
        None,
    ),
    row(WARM_UP, "produce --seconds JIT --partitions 16", None),
];

/// The durations and sizes for a comparison.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    pub(super) seconds: f64,
    pub(super) warmup: f64,
    pub(super) jit: f64,
    pub(super) fill: f64,
    pub(super) partitions: u32,
    pub(super) connections: u32,
}

impl Row {
    /// Returns the label with its placeholders replaced.
    pub(super) fn label(&self, scale: &Scale) -> String {
        let (partitions, connections) = (scale.partitions, scale.connections);
        let label = self.label.replace("PART", &partitions.to_string());
        label.replace("CONN", &connections.to_string())
    }

    /// Whether this row only warms up the broker.
    pub(super) fn is_warm_up(&self) -> bool {
        self.label == WARM_UP
    }

    /// Whether the bare (baseline) server, which supports no fetches, also runs this benchmark.
    pub(super) fn is_for_bare(&self) -> bool {
        ["produce-", "single-", "rate-", "conns-"].iter().any(|kind| self.label.starts_with(kind))
    }

    /// Returns the arguments for `protocol` with placeholders replaced, or `None` if the row does
    /// not apply to it.
    pub(super) fn args(&self, protocol: Protocol, scale: &Scale) -> Option<Vec<String>> {
        let command = match protocol {
            Protocol::Kafka => self.command,
            Protocol::Nats => self.nats?,
        };
        Some(expand_placeholders(command, scale))
    }

    /// Returns the arguments of the background load, if there is one.
    pub(super) fn background_args(&self, scale: &Scale) -> Option<Vec<String>> {
        self.background.map(|command| expand_placeholders(command, scale))
    }
}

fn expand_placeholders(command: &str, scale: &Scale) -> Vec<String> {
    let mut words = Vec::new();
    for word in command.split_whitespace() {
        match word {
            "TIME" => words.extend([
                "--seconds".to_owned(),
                scale.seconds.to_string(),
                "--warmup".to_owned(),
                scale.warmup.to_string(),
            ]),
            "JIT" => words.push(scale.jit.to_string()),
            "FILL" => words.push(scale.fill.to_string()),
            "TENTH" => words.push((scale.fill / 10.0).to_string()),
            "PART" => words.push(scale.partitions.to_string()),
            "CONN" => words.push(scale.connections.to_string()),
            other => words.push(other.to_owned()),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_row_is_a_command_that_can_be_typed() {
        let scale = Scale {
            seconds: 1.5,
            warmup: 0.5,
            jit: 4.0,
            fill: 2e8,
            partitions: 10,
            connections: 10,
        };
        let labels: BTreeSet<&str> = ROWS.iter().map(|row| row.label).collect();
        assert_eq!(labels.len(), ROWS.len(), "labels are unique");
        let topics = ROWS.iter().find(|row| row.label.starts_with("topics")).unwrap();
        assert_eq!(topics.label(&scale), "topics-10", "the label shows the actual size");
        let mut commands = 0;
        for row in ROWS.iter().chain(JIT_WARM_UP) {
            for protocol in [Protocol::Kafka, Protocol::Nats] {
                let Some(words) = row.args(protocol, &scale) else { continue };
                let beside = row.background_args(&scale).map(|words| super::super::parse(&words));
                assert!(beside.is_none_or(|parsed| parsed.is_ok()), "{}", row.label);
                let parsed = super::super::parse(&words);
                assert!(parsed.is_ok(), "{}: {:?}", row.label, parsed.err());
                let nats = words.first().is_some_and(|word| word == "nats");
                let borne = ["produce", "conns"].contains(&words[0].as_str());
                assert!(nats || borne || !row.is_for_bare(), "{words:?}");
                assert!(words[0] == "idle" || nats == (protocol == Protocol::Nats), "{words:?}");
                commands += 1;
            }
        }
        assert!(commands > ROWS.len() + JIT_WARM_UP.len(), "some rows are for NATS too");
        assert!(ROWS.iter().filter(|row| row.short).count() < 16, "the short form is short");
    }
}
