//! Remembers which cluster each protected context leads to, for the times when it is out of reach.
//!
//! The identities are kept by bootstrap address in `clusters.json`, beside the contexts file. They
//! have their own file, because any command may write them: that must not undo a concurrent
//! `ottla context add`, and older releases drop unknown fields from the contexts file.

use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterResponse;
use ottla_client::Admin;
use ottla_client::admin::{ConfigEntry, ResourceKind};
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
    /// Their addresses on all listeners, as far as the user may see their settings.
    pub(super) listeners: Vec<String>,
    /// Whether the brokers can advertise no addresses besides these.
    pub(super) has_all_addresses: bool,
}

impl Identity {
    pub(super) fn of(cluster: &DescribeClusterResponse) -> Self {
        let brokers = cluster.brokers.iter().map(|it| host_and_port(&it.host, it.port));
        let mut brokers = Vec::from_iter(brokers);
        brokers.sort();
        Self { id: Some(cluster.cluster_id.to_string()), brokers, ..Self::default() }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().chain(&self.listeners).map(String::as_str)
    }

    /// Reads the listeners from the brokers' settings.
    pub(super) async fn add_listeners(&mut self, admin: &Admin) {
        let Ok(Ok(cluster)) = timeout(TIMEOUT, admin.describe_cluster()).await else { return };
        let brokers = cluster.brokers;
        let settings = join_all(brokers.iter().map(|it| settings_of(admin, it.broker_id.0))).await;
        self.has_all_addresses = !brokers.is_empty();
        for (broker, settings) in brokers.iter().zip(settings) {
            let list = ["advertised.listeners", "listeners"].iter().find_map(|name| {
                let entry = settings.iter().flatten().find(|it| it.name == *name)?;
                entry.value.as_deref().filter(|list| !list.is_empty())
            });
            let list = list.unwrap_or_default();
            for listener in list.split(',').map(str::trim) {
                match listener.split_once("://").and_then(|(_, it)| it.rsplit_once(':')) {
                    None => self.has_all_addresses = false,
                    // On a wildcard address, the advertised host may depend on the client.
                    Some(("" | "0.0.0.0" | "[::]", port)) => {
                        self.has_all_addresses = false;
                        self.listeners.push(format!("{}:{port}", broker.host));
                    }
                    // A chosen port is known only for the listener that this client uses.
                    Some((_, "0")) => self.has_all_addresses &= !list.contains(','),
                    Some((host, port)) => self.listeners.push(format!("{host}:{port}")),
                }
            }
        }
        self.listeners.sort();
    }

    /// The cluster that the context led to when it was last reached.
    pub(super) fn remembered(context: &Context) -> Option<Self> {
        let entry = load().remove(&context.bootstrap_server)?;
        let list = |name: &str| serde_json::from_value(entry[name].clone()).unwrap_or_default();
        Some(Self {
            id: Some(entry["id"].as_str()?.to_owned()),
            brokers: list("brokers"),
            listeners: list("listeners"),
            has_all_addresses: entry["has_all_addresses"] == true,
        })
    }

    /// Asks the context's brokers and remembers their answer. Also returns the client.
    pub(super) async fn learn(context: &Context) -> Result<(Self, Admin), String> {
        let address = &context.bootstrap_server;
        let config = client_config(address, &context.properties()?)?;
        let admin = Admin::start(config).map_err(|error| error.to_string())?;
        let response = timeout(TIMEOUT, admin.describe_cluster()).await;
        let response = response.map_err(|_| format!("{address} does not respond"))?;
        let mut identity = Self::of(&response.map_err(|error| error.to_string())?);
        identity.add_listeners(&admin).await;
        if Self::remembered(context).as_ref() != Some(&identity) {
            let mut all = load();
            let entry = json!({
                "id": identity.id,
                "brokers": identity.brokers,
                "listeners": identity.listeners,
                "has_all_addresses": identity.has_all_addresses,
            });
            all.insert(address.clone(), entry);
            // Commands must also work with a read-only home directory.
            _ = write_config(FILE, &format!("{:#}\n", Value::Object(all)));
        }
        Ok((identity, admin))
    }
}

pub(super) async fn settings_of(admin: &Admin, broker: i32) -> Option<Vec<ConfigEntry>> {
    let names = [broker.to_string()];
    let response = timeout(TIMEOUT, admin.describe_configs(ResourceKind::Broker, &names, false));
    let mut settings = response.await.ok()?.ok()?.pop()?.ok().filter(|it| !it.is_empty())?;
    settings.sort_by(|one, other| one.name.cmp(&other.name));
    Some(settings)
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
