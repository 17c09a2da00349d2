//! Options for how a broker runs inside its host process.

use std::fmt;
use std::sync::Arc;

use ottla_client::{Tcp, Transport};
use ottla_config::{SettingError, Settings};
use ottla_metadata::MetadataLevel;
use ottla_remote::{Bucket, Store};
use ottla_runtime::Clock;

use crate::protocol::{Listener, Server};

/// Options for how a broker runs inside its host process.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Whether to open no client listener: only this process uses the broker, through actor
    /// messages.
    pub in_process_only: bool,
    /// Whether to run a single core on the caller's arbiter, shared with its other tasks, instead
    /// of starting threads for the cores.
    pub on_current_arbiter: bool,
    /// The broker's clock.
    pub clock: Clock,
    /// How the broker reaches other nodes, and is reached.
    pub network: Network,
    /// The entries of the metadata log between two snapshots, if not the default. A simulation is
    /// too short to reach that.
    pub entries_per_snapshot: Option<u64>,
    /// The metadata level of a new cluster, if not the latest. A simulation starts lower in order
    /// to raise it.
    pub first_level: Option<MetadataLevel>,
}

/// The network of a broker.
#[derive(Clone, Default)]
pub enum Network {
    /// Plain TCP.
    #[default]
    Tcp,
    /// TCP listeners, and this transport for connections to other nodes.
    Transport(Arc<dyn Transport>),
    /// No sockets at all.
    Simulated(Arc<dyn VirtualNetwork>),
}

/// A network without sockets, used by the simulation.
pub trait VirtualNetwork: Transport {
    /// Routes all further connections to `listener` to `server`.
    fn serve(&self, server: &Arc<Server>, listener: &Arc<Listener>);

    /// The object store that stands in for the one at `ottla.remote.url`.
    fn store(&self) -> Option<Arc<dyn Store>> {
        None
    }
}

impl Network {
    pub(super) fn transport(&self) -> Arc<dyn Transport> {
        match self {
            Self::Tcp => Arc::new(Tcp),
            Self::Transport(transport) => Arc::clone(transport),
            Self::Simulated(network) => Arc::clone(network) as Arc<dyn Transport>,
        }
    }

    /// Opens the bucket that the settings name. It sends no request, so a start never waits for it.
    pub(super) fn open_bucket(&self, settings: &Settings) -> Result<Option<Bucket>, SettingError> {
        let Some(url) = settings.remote_url() else { return Ok(None) };
        if let Some(network) = self.simulated() {
            return Ok(network.store().map(|store| Bucket::new(store, url)));
        }
        Bucket::open(url, Some(settings)).map(Some).map_err(|error| SettingError::Conflict {
            key: "ottla.remote.url".to_owned(),
            value: url.to_owned(),
            reason: error.to_string(),
        })
    }

    pub(super) fn simulated(&self) -> Option<&dyn VirtualNetwork> {
        if let Self::Simulated(network) = self { Some(&**network) } else { None }
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "Tcp",
            Self::Transport(_) => "Transport",
            Self::Simulated(_) => "Simulated",
        })
    }
}
