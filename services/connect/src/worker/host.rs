//! What a worker needs from the process that it runs in.

use std::net::IpAddr;

use futures_util::future::BoxFuture;
use ottla_client::Client;
use ottla_registry::Registry;
use ottla_runtime::Supervisor;
use serde::{Deserialize, Serialize};

use crate::Result;

/// Who last configured a connector over HTTP.
#[derive(Clone, Serialize, Deserialize)]
pub struct Creator {
    /// The principal, such as `User:ann`.
    pub principal: String,
    /// The groups that single sign-on gave the principal then, as `UserGroups` encodes them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub groups: String,
    /// The address, which ACLs may name.
    pub address: IpAddr,
    /// What the connector logs in with, outside a broker. It is stored among the secrets.
    #[serde(skip)]
    pub password: Option<String>,
}

/// A broker, or a process that is a client of one.
pub trait Host: Send + Sync {
    /// The client for a task, with its creator's rights.
    fn client(&self, creator: Option<&Creator>, is_sink: bool) -> Client;

    /// The built-in schema registry, with the creator's rights.
    fn registry(&self, creator: Option<&Creator>) -> Option<Registry>;

    /// The supervisor in whose actor tree the tasks appear.
    fn supervisor(&self) -> Option<Supervisor> {
        None
    }

    /// Why no task may run now, if so: another cluster may be running the same connectors.
    fn suspension(&self) -> Option<String> {
        None
    }

    /// Whether connectors may exist. Until they do, reading about them starts nothing.
    fn is_in_use(&self) -> bool;

    /// The key that encrypts secrets, if there is one.
    fn secret_key(&self) -> Option<String>;

    /// Generates the key, if the host can share one with the other workers.
    fn create_secret_key(&self) -> BoxFuture<'_, Result<()>>;
}

/// Chooses a task's client, as [`Host::client`] does.
pub(super) type TaskClients = Box<dyn Fn(Option<&Creator>, bool) -> Client + Send + Sync>;

/// A process outside the brokers.
pub(super) struct Remote {
    pub(super) clients: TaskClients,
    pub(super) secret_key: Option<String>,
    /// Whether the worker only checks settings, and so must not start.
    pub(super) is_dry_run: bool,
}

impl Host for Remote {
    fn client(&self, creator: Option<&Creator>, is_sink: bool) -> Client {
        (self.clients)(creator, is_sink)
    }

    fn registry(&self, _: Option<&Creator>) -> Option<Registry> {
        None
    }

    fn is_in_use(&self) -> bool {
        !self.is_dry_run
    }

    fn secret_key(&self) -> Option<String> {
        self.secret_key.clone()
    }

    fn create_secret_key(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }
}
