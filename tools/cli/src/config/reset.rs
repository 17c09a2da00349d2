//! `ottla config --reset-dynamic KEY`: removes dynamic setting overrides offline.
//!
//! A dynamic setting may be the very reason why no client can connect to undo it. So this command
//! briefly starts the broker on its data directory, without listeners, and removes the override
//! through the metadata log.

use std::sync::Arc;

use ottla_broker::broker::{Broker, StartOptions};
use ottla_config::{Settings, shown_value};
use ottla_log::storage::RealDisk;
use ottla_metadata::{
    ConfigAlteration, ConfigOperation, ConfigResource, ResourceAlteration, ResourceType,
};

use crate::failure::Failure;
use crate::output::print;

/// Removes the cluster-wide and per-broker overrides of `keys`, and prints their previous values.
pub(crate) fn run(settings: Settings, keys: &[String]) -> Result<(), Failure> {
    let text = actix::System::new().block_on(reset(settings, keys))?;
    print(&text)
}

async fn reset(settings: Settings, keys: &[String]) -> Result<String, Failure> {
    let options = StartOptions { in_process_only: true, ..StartOptions::default() };
    let broker = Broker::start_with_options(Arc::new(settings), Arc::new(RealDisk), options)
        .await
        .map_err(|error| Failure::Start { error, hints: Vec::new() })?;
    let outcome = remove_overrides(&broker, keys).await;
    broker.stop().await;
    outcome
}

async fn remove_overrides(broker: &Broker, keys: &[String]) -> Result<String, Failure> {
    let node = broker.node();
    let image = node.image.load_full();
    let own = ConfigResource::broker(node.broker_id);
    let all = ConfigResource::all_brokers();
    let is_known = |key: &&String| {
        let changed = |of| image.config(of).is_some_and(|changed| changed.contains_key(*key));
        ottla_config::definition_of(key).is_some() || changed(&all) || changed(&own)
    };
    if let Some(key) = keys.iter().find(|key| !is_known(key)) {
        return Err(Failure::Reset(format!("unknown setting {key}; nothing was changed")));
    }
    let mut said = String::new();
    let mut resources = Vec::new();
    for (resource, whom) in [(all, "all brokers"), (own, "this broker")] {
        let changed = image.config(&resource).cloned().unwrap_or_default();
        let back: Vec<_> = keys.iter().filter(|key| changed.contains_key(*key)).collect();
        for key in &back {
            said += &format!("{key}: was {} for {whom}\n", shown_value(key, &changed[*key]));
        }
        if !back.is_empty() {
            let reset = |key: &&String| ((*key).clone(), ConfigOperation::Delete);
            let operations = back.iter().map(reset).collect();
            resources.push(ResourceAlteration {
                kind: ResourceType::Broker.code(),
                name: resource.name,
                alteration: Ok(ConfigAlteration::Incremental(operations)),
            });
        }
    }
    if !resources.is_empty() {
        let results = node.controller.alter_configs(resources, false).await;
        let results = results.map_err(|error| Failure::Reset(error.to_string()))?;
        if let Some(refusal) = results.into_iter().find_map(Result::err) {
            return Err(Failure::Reset(refusal.to_string()));
        }
    }
    let settings = node.dynamic.load();
    for key in keys {
        let value = settings.get(key).map_or("null".into(), |text| shown_value(key, text));
        said += &format!("{key}={value}\t({})\n", settings.layer(key).name());
    }
    Ok(said)
}
