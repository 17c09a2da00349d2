//! The librdkafka settings that this client supports: their names and valid values.

use self::Kind::{Acks, Flag, Float, Integer, Text, Word};

/// A setting under one of its names.
pub(super) struct Name {
    /// The name that `-X` accepts.
    pub(super) rdkafka_name: &'static str,
    /// The name in Kafka's Java clients.
    pub(super) kafka_name: &'static str,
    /// librdkafka's canonical name, which error messages use.
    proper: &'static str,
    kind: Kind,
}

/// The type of a setting's value.
#[derive(Clone, Copy)]
enum Kind {
    Text,
    Flag,
    /// An integer in this inclusive range.
    Integer(i64, i64),
    /// An integer, or `all`.
    Acks,
    /// Fractional milliseconds, up to this maximum.
    Float(i32),
    /// One of these words, case-insensitive.
    Word(&'static [&'static str]),
}

const MAX: i64 = i32::MAX as i64;
const CODECS: Kind = Word(&["none", "gzip", "snappy", "lz4", "zstd"]);
const RESETS: Kind =
    Word(&["smallest", "earliest", "beginning", "largest", "latest", "end", "error"]);
const ISOLATION: Kind = Word(&["read_uncommitted", "read_committed"]);
const PROTOCOLS: Kind = Word(&["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"]);

const fn name(
    rdkafka_name: &'static str,
    kafka_name: &'static str,
    proper: &'static str,
    kind: Kind,
) -> Name {
    Name { rdkafka_name, kafka_name, proper, kind }
}

/// A setting that has the same name in all clients.
const fn same(name: &'static str, kind: Kind) -> Name {
    Name { rdkafka_name: name, kafka_name: name, proper: name, kind }
}

/// The supported settings, with the ranges of librdkafka 2.
pub(super) const NAMES: &[Name] = &[
    same("allow.auto.create.topics", Flag),
    same("auto.commit.interval.ms", Integer(10, 86_400_000)),
    same("auto.offset.reset", RESETS),
    same("batch.size", Integer(1, MAX)),
    same("bootstrap.servers", Text),
    same("client.id", Text),
    name("compression.codec", "compression.type", "compression.codec", CODECS),
    name("compression.type", "compression.type", "compression.codec", CODECS),
    name("delivery.timeout.ms", "delivery.timeout.ms", "message.timeout.ms", Integer(0, MAX)),
    name("enable.auto.commit", "enable.auto.commit", "auto.commit.enable", Flag),
    same("enable.idempotence", Flag),
    same("fetch.max.bytes", Integer(0, 2_147_483_135)),
    name(
        "fetch.message.max.bytes",
        "max.partition.fetch.bytes",
        "fetch.message.max.bytes",
        Integer(1, 1_000_000_000),
    ),
    same("fetch.min.bytes", Integer(1, 100_000_000)),
    name("fetch.wait.max.ms", "fetch.max.wait.ms", "fetch.wait.max.ms", Integer(0, 300_000)),
    same("group.id", Text),
    same("group.instance.id", Text),
    same("group.protocol", Text),
    same("group.remote.assignor", Text),
    same("heartbeat.interval.ms", Integer(1, 3_600_000)),
    same("isolation.level", ISOLATION),
    name("linger.ms", "linger.ms", "queue.buffering.max.ms", Float(900_000)),
    name("max.in.flight", IN_FLIGHT, IN_FLIGHT, Integer(1, 1_000_000)),
    same(IN_FLIGHT, Integer(1, 1_000_000)),
    name(
        "max.partition.fetch.bytes",
        "max.partition.fetch.bytes",
        "fetch.message.max.bytes",
        Integer(1, 1_000_000_000),
    ),
    same("max.poll.interval.ms", Integer(1, 86_400_000)),
    name(
        "message.max.bytes",
        "max.request.size",
        "message.max.bytes",
        Integer(1_000, 1_000_000_000),
    ),
    name("message.send.max.retries", "retries", "message.send.max.retries", Integer(0, MAX)),
    name("message.timeout.ms", "delivery.timeout.ms", "message.timeout.ms", Integer(0, MAX)),
    name("metadata.broker.list", "bootstrap.servers", "metadata.broker.list", Text),
    same("partition.assignment.strategy", Text),
    same("partitioner", Text),
    name("queue.buffering.max.ms", "linger.ms", "queue.buffering.max.ms", Float(900_000)),
    same("reconnect.backoff.max.ms", Integer(0, 3_600_000)),
    same("reconnect.backoff.ms", Integer(0, 3_600_000)),
    name("request.required.acks", "acks", "request.required.acks", Acks),
    name("acks", "acks", "request.required.acks", Acks),
    same("request.timeout.ms", Integer(1, 900_000)),
    name("retries", "retries", "message.send.max.retries", Integer(0, MAX)),
    same("retry.backoff.ms", Integer(1, 300_000)),
    same("sasl.mechanism", Text),
    name("sasl.mechanisms", "sasl.mechanism", "sasl.mechanisms", Text),
    same("sasl.oauthbearer.client.id", Text),
    same("sasl.oauthbearer.client.secret", Text),
    same("sasl.oauthbearer.extensions", Text),
    same("sasl.oauthbearer.method", Text),
    same("sasl.oauthbearer.scope", Text),
    same("sasl.oauthbearer.token.endpoint.url", Text),
    same("sasl.password", Text),
    same("sasl.username", Text),
    same("security.protocol", PROTOCOLS),
    same("session.timeout.ms", Integer(1, 3_600_000)),
    same("ssl.ca.location", Text),
    same("ssl.ca.pem", Text),
    same("ssl.certificate.location", Text),
    same("ssl.certificate.pem", Text),
    same("ssl.endpoint.identification.algorithm", Text),
    same("ssl.key.location", Text),
    same("ssl.key.password", Text),
    same("ssl.key.pem", Text),
    same("ssl.keystore.location", Text),
    same("ssl.keystore.password", Text),
];

const IN_FLIGHT: &str = "max.in.flight.requests.per.connection";

impl Name {
    /// Converts a value to the form that Kafka's Java clients use. Returns `None` for an empty text
    /// value, which leaves the setting unchanged.
    ///
    /// # Errors
    /// Fails if the value is invalid.
    pub(super) fn value(&self, text: &str) -> Result<Option<String>, String> {
        let proper = self.proper;
        if text.is_empty() {
            let left = matches!(self.kind, Text);
            return if left { Ok(None) } else { Err(format!("{proper} needs a value")) };
        }
        let invalid = || format!("{proper} must be a number, not '{text}'");
        let range = |value: String, low: i64, high: i64| {
            format!("{proper} must be from {low} to {high}, not {value}")
        };
        let value = match self.kind {
            Acks if text.eq_ignore_ascii_case("all") => "-1".to_owned(),
            Acks => within(integer(text).ok_or_else(invalid)?, -1, 1_000, range)?,
            Integer(low, high) => within(integer(text).ok_or_else(invalid)?, low, high, range)?,
            Float(high) => match float(text).ok_or_else(invalid)? {
                value if (0.0..=f64::from(high)).contains(&value) => format!("{:.0}", value.ceil()),
                value => return Err(range(value.to_string(), 0, high.into())),
            },
            Flag => match text.to_ascii_lowercase().as_str() {
                "true" | "t" | "1" => "true".to_owned(),
                "false" | "f" | "0" => "false".to_owned(),
                _ => return Err(format!("{proper} must be true or false, not '{text}'")),
            },
            Word(words) => match words.iter().find(|word| word.eq_ignore_ascii_case(text)) {
                Some(word) => (*word).to_owned(),
                None => {
                    return Err(format!(
                        "{proper} must be one of {}, not '{text}'",
                        words.join(", ")
                    ));
                }
            },
            Text => text.to_owned(),
        };
        Ok(Some(value))
    }
}

fn within(
    value: i64,
    low: i64,
    high: i64,
    outside: impl Fn(String, i64, i64) -> String,
) -> Result<String, String> {
    match (low..=high).contains(&value) {
        true => Ok(value.to_string()),
        false => Err(outside(value.to_string(), low, high)),
    }
}

/// Parses the leading number like C's `strtol` with base 0: decimal, `0x…`, or octal after a zero.
fn integer(text: &str) -> Option<i64> {
    let text = text.trim_start();
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    let hex = hex.filter(|rest| rest.starts_with(|c: char| c.is_ascii_hexdigit()));
    let (digits, base) = match hex {
        Some(rest) => (rest, 16),
        None if digits.starts_with('0') => (digits, 8),
        None => (digits, 10),
    };
    let end = digits.find(|c: char| !c.is_digit(base)).unwrap_or(digits.len());
    let digits = digits.get(..end).filter(|digits| !digits.is_empty())?;
    let value = i64::from_str_radix(digits, base).unwrap_or(i64::MAX);
    Some(if text.starts_with('-') { value.saturating_neg() } else { value })
}

/// Parses the leading number like C's `strtod`.
fn float(text: &str) -> Option<f64> {
    let ends = text.char_indices().map(|(at, c)| at + c.len_utf8());
    ends.rev().find_map(|end| text.get(..end)?.trim_start().parse().ok())
}
