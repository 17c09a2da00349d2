//! Remembers which cluster each protected context leads to, for the times when it is out of reach.
//!
//! The identities are kept by bootstrap address in `clusters.json`, beside the contexts file. They
//! have their own file, because any command may write them: that must not undo a concurrent
//! `ottla context add`, and older releases drop unknown fields from the contexts file.

use std::time::Duration;

use kafka_protocol::messages::DescribeClusterResponse;
use ottla_client::Admin;
use ottla_wire::base::host_and_port;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::address::client_config;
use super::block_on;
use super::contexts::{Context, config_path, write_config};

const FILE: &str = "clusters.json";
/// How long a cluster may take to identify itself. An unreachable one delays commands by this much.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// What a cluster is recognised by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: Option<String>,
    /// The addresses of its brokers.
    pub(super) brokers: Vec<String>,
}

impl Identity {
    pub(super) fn of(cluster: &DescribeClusterResponse) -> Self {
        let brokers = cluster.brokers.iter().map(|it| host_and_port(&it.host, it.port));
        let mut brokers = Vec::from_iter(brokers);
        brokers.sort();
        Self { id: Some(cluster.cluster_id.to_string()), brokers }
    }

    /// The cluster that the context led to when it was last reached.
    pub(super) fn remembered(context: &Context) -> Option<Self> {
        let entry = load().remove(&context.bootstrap_server)?;
        let brokers = serde_json::from_value(entry["brokers"].clone()).ok()?;
        Some(Self { id: Some(entry["id"].as_str()?.to_owned()), brokers })
    }

    /// Asks the context's brokers and remembers their answer. Also returns the client.
    pub(super) async fn learn(context: &Context) -> Result<(Self, Admin), String> {
        let address = &context.bootstrap_server;
        let config = client_config(address, &context.properties()?)?;
        let admin = Admin::start(config).map_err(|error| error.to_string())?;
        let response = timeout(TIMEOUT, admin.describe_cluster()).await;
        let response = response.map_err(|_| format!("{address} does not respond"))?;
        let identity = Self::of(&response.map_err(|error| error.to_string())?);
        if Self::remembered(context).as_ref() != Some(&identity) {
            let mut all = load();
            all.insert(address.clone(), json!({"id": identity.id, "brokers": identity.brokers}));
            // Commands must also work with a read-only home directory.
            _ = write_config(FILE, &format!("{:#}\n", Value::Object(all)));
        }
        Ok((identity, admin))
    }
}

/// A missing or damaged file means that no context has been reached yet.
fn load() -> Map<String, Value> {
    let read = || serde_json::from_slice(&std::fs::read(config_path(FILE)?).ok()?).ok();
    read().unwrap_or_default()
}

impl Context {
    /// Finds out and remembers which cluster the context leads to. Must be called outside
    /// [`block_on`].
    ///
    /// # Errors
    /// Says why the cluster cannot be reached.
    pub fn identify(&self) -> Result<(), String> {
        block_on(async { Identity::learn(self).await.map(drop) })
    }
}
