//! Checks a change of this broker's TLS settings. As in Kafka, it is refused if the stores could
//! not be loaded with it. Setting a store's location to its current value reloads the store.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_config::Holder;
use ottla_metadata::{ApiError, ConfigAlteration, ConfigResource, altered_settings};
use ottla_runtime::blocking;

use crate::node::Node;

/// Whether `key` is a TLS setting, of all listeners or of one.
pub(super) fn is_tls(key: &str) -> bool {
    key.starts_with("ssl.") || key.contains(".ssl.")
}

/// Whether `key` belongs to a key store or a trust store, and names no listener.
fn is_store_of_all(key: &str) -> bool {
    ["ssl.key.", "ssl.keystore.", "ssl.truststore."].iter().any(|prefix| key.starts_with(prefix))
}

/// Loads the stores as they would be after `alteration` of this broker's settings.
pub(super) async fn check(node: &Node, alteration: &ConfigAlteration) -> Result<(), ApiError> {
    let image = node.image.load_full();
    let of = |resource| image.config(&resource).cloned().unwrap_or_default();
    let before = of(ConfigResource::broker(node.broker_id));
    let concerns_tls = match alteration {
        ConfigAlteration::Replace(all) => all.keys().chain(before.keys()).any(|key| is_tls(key)),
        ConfigAlteration::Incremental(changes) => changes.iter().any(|(key, _)| is_tls(key)),
    };
    if !concerns_tls {
        return Ok(());
    }
    let after = altered_settings(Holder::Broker, &before, alteration)?;
    if node.tls.is_empty() {
        let mut changed = after.iter().filter(|(key, text)| before.get(*key) != Some(text));
        let Some((key, _)) = changed.find(|(key, _)| is_store_of_all(key)) else { return Ok(()) };
        let text = format!("{key} would have no effect: no listener of this broker uses TLS");
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    }
    // The controller reports the invalid values, which are left out here.
    let cluster = of(ConfigResource::all_brokers());
    let settings = node.settings.with_valid_dynamic(&cluster, &after, |_| {});
    let tls = Arc::clone(&node.tls);
    match blocking(move || tls.check(&settings)).await {
        Ok(checked) => {
            checked.map_err(|it| ApiError::new(ResponseError::InvalidRequest, it.to_string()))
        }
        Err(error) => Err(ApiError::new(ResponseError::UnknownServerError, error.to_string())),
    }
}
