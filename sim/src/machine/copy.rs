//! A snapshot of a machine, which runs elsewhere and is unknown to the checkers.

use std::sync::Arc;

use ottla_broker::broker::{self, Broker, StartOptions};
use ottla_config::Settings;

use super::Machine;
use crate::disk::SimDisk;
use crate::environment::Environment;
use crate::net::{HostId, Network};
use crate::topology::COPIES;

/// The disk and the settings of a machine at one instant.
pub(crate) struct MachineCopy {
    pub(crate) host_id: HostId,
    settings: Arc<Settings>,
    disk: SimDisk,
}

impl Machine {
    /// Takes a snapshot.
    ///
    /// # Errors
    /// The settings are invalid.
    pub(crate) fn copy(&self) -> Result<MachineCopy, String> {
        let settings = self.load_settings()?;
        Ok(MachineCopy { host_id: self.host_id, settings, disk: self.disk.backup() })
    }
}

impl MachineCopy {
    /// Starts the broker in `net`, with the original's address and bucket.
    ///
    /// # Errors
    /// The broker refuses to start.
    pub(crate) async fn start(self, env: &Environment, net: &Network) -> Result<Broker, String> {
        let socket = net.at(self.host_id).with_store(env.store.clone());
        let options = StartOptions {
            in_process_only: false,
            on_current_arbiter: true,
            clock: env.world.clock_of(COPIES),
            network: broker::Network::Simulated(Arc::new(socket)),
            entries_per_snapshot: None,
            first_level: None,
        };
        let started = Broker::start_with_options(self.settings, Arc::new(self.disk), options).await;
        started.map_err(|error| error.to_string())
    }
}
