//! Shared by all commands that produce: a producer built from properties, what it must know of its
//! topic, delivery errors and throttling.

mod failed;
mod target;
mod throttle;

use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use failed::DeliveryError;
use ottla_client::{ClientConfig, Producer, ProducerConfig};
pub(crate) use target::Target;
pub(crate) use throttle::Throttle;

use crate::kit::{Properties, Stop, warn_of_unreachable};

/// Kafka producer properties that are accepted but have no effect here, or that cannot be changed.
const IGNORED: [&str; 5] = [
    "bootstrap.servers",
    "key.serializer",
    "value.serializer",
    "send.buffer.bytes",
    "receive.buffer.bytes",
];

/// Builds the producer configuration from these properties, and warns about unused ones.
pub(crate) fn configure(
    client: ClientConfig,
    properties: &Properties,
) -> Result<ProducerConfig, Stop> {
    for key in IGNORED {
        let _ = properties.get(key);
    }
    let mut config = ProducerConfig { client, ..ProducerConfig::new("") };
    properties.producer(&mut config)?;
    let batching = &config.batching;
    let min_timeout_ms = batching.linger_ms.saturating_add(
        u64::try_from(config.client.request_timeout.as_millis()).unwrap_or(u64::MAX),
    );
    if properties.get("delivery.timeout.ms").is_some()
        && batching.delivery_timeout_ms < min_timeout_ms
    {
        return Err(Stop::error(format!(
            "delivery.timeout.ms must be at least {min_timeout_ms}, the sum of linger.ms and \
             request.timeout.ms"
        )));
    }
    config.batching.delivery_timeout_ms = batching.delivery_timeout_ms.max(min_timeout_ms);
    properties.warn_of_unused();
    Ok(config)
}

/// Starts a producer. Unreachable bootstrap addresses are reported on stderr while it keeps
/// retrying.
pub(crate) fn start(config: &ProducerConfig) -> Result<Producer, Stop> {
    let producer = Producer::start(config.clone())?;
    warn_of_unreachable(config.client.bootstrap.clone());
    Ok(producer)
}

/// Formats a number with this many decimals, like Java's `%.nf`.
pub(crate) fn number(value: f64, digits: usize) -> String {
    match value {
        value if value.is_nan() => "NaN".to_owned(),
        value if value.is_infinite() => "Infinity".to_owned(),
        value => format!("{value:.digits$}"),
    }
}

/// Returns the Unix time in milliseconds.
pub(crate) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
