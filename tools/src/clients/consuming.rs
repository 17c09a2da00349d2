//! Builds a consumer configuration from properties, for all commands that consume.

use ottla_client::{ClientConfig, ConsumerConfig, MembershipConfig};

use crate::kit::{Properties, Stop};

/// Kafka consumer properties that are accepted but have no effect here.
const IGNORED: [&str; 5] = [
    "bootstrap.servers",
    "key.deserializer",
    "value.deserializer",
    "receive.buffer.bytes",
    "send.buffer.bytes",
];

/// Returns the consumer configuration that these properties describe.
pub(crate) fn configure(
    client: ClientConfig,
    properties: &Properties,
) -> Result<ConsumerConfig, Stop> {
    for key in IGNORED {
        let _ = properties.get(key);
    }
    let mut config = ConsumerConfig { client, ..ConsumerConfig::new("") };
    config.group = match properties.get("group.id") {
        Some(group) if group.trim().is_empty() => {
            return Err(Stop::error("the group id cannot be empty"));
        }
        group => group.map(MembershipConfig::new),
    };
    properties.consumer(&mut config)?;
    Ok(config)
}
