//! Builds a consumer configuration from properties, for all commands that consume.

use ottla_client::{
    AcknowledgeResults, ClientConfig, ConsumerConfig, MembershipConfig, ShareConsumerConfig,
};

use crate::kit::{Out, ParsedArgs, Properties, Stop};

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

/// Like [`configure`], for a member of a share group. Warns about unused properties.
pub(crate) fn configure_share(
    given: &ParsedArgs,
    properties: &Properties,
    group: &str,
) -> Result<ShareConsumerConfig, Stop> {
    for key in IGNORED.into_iter().chain(["group.id"]) {
        let _ = properties.get(key);
    }
    if group.trim().is_empty() {
        return Err(Stop::error("the group id cannot be empty"));
    }
    let mut config = ShareConsumerConfig::new("", group);
    config.client = given.client_with(properties)?;
    properties.share_consumer(&mut config)?;
    properties.warn_of_unused();
    Ok(config)
}

/// Fails the command if a broker did not confirm acknowledgements.
pub(crate) fn report_unconfirmed(results: &AcknowledgeResults, out: &mut Out) {
    for (at, result) in results {
        if let Err(error) = result {
            eprintln!("WARN records of {at} may be delivered again: {error}");
            out.fail();
        }
    }
}
