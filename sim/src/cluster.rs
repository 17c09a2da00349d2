//! The machines of a run, and who controls each of them.
//!
//! Machine faults, the operator and the restart after a fatal error all stop and start brokers.
//! Each of them holds a machine's lock for as long as it needs the machine, and leaves it running.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::try_join_all;
use kafka_protocol::messages::UpdateFeaturesRequest;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use ottla_client::{Admin, ClientConfig, Route};
use ottla_metadata::{METADATA_LEVEL_FEATURE, MetadataLevel};
use ottla_runtime::random;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use crate::Options;
use crate::clients::Clients;
use crate::environment::Environment;
use crate::machine::Machine;
use crate::names::address;
use crate::net::{CLIENTS, HostId};
use crate::plan::Event;
use crate::topology::{CLIENT_PORT, SPARE};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long an admin command may take, including its retries.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for the voters to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A machine that the holder alone controls.
pub(crate) type Held<'a> = MutexGuard<'a, Machine>;

/// The machines and clients of a run.
pub(crate) struct Cluster {
    pub(crate) env: Rc<Environment>,
    pub(crate) clients: Clients,
    /// Held while a voter's metadata is destroyed or the voters change, because Raft survives only
    /// one of these at a time. It is taken before any machine.
    pub(crate) quorum_change: Mutex<()>,
    machines: BTreeMap<HostId, Mutex<Machine>>,
    /// The machines that are in service.
    members: RefCell<BTreeSet<HostId>>,
}

fn bootstrap_servers(brokers: impl IntoIterator<Item = HostId>) -> String {
    let addresses = brokers.into_iter().map(|id| format!("{}:{CLIENT_PORT}", address(id)));
    addresses.collect::<Vec<_>>().join(",")
}

impl Cluster {
    /// Enters the simulated world of `seed` and sets up its machines, without starting them.
    pub(crate) fn new(seed: u64, options: &Options, plan: &[Event]) -> Self {
        let env = Rc::new(Environment::new(seed, options, plan));
        let members: BTreeSet<_> = (1..=env.topology.size()).collect();
        let ids = members.iter().copied().chain([SPARE]);
        let machines = ids.map(|id| (id, Mutex::new(Machine::new(id, id, &env)))).collect();
        let clients = Clients {
            net: env.net.at(CLIENTS),
            bootstrap: bootstrap_servers(1..=options.machines),
            env: Rc::clone(&env),
            done: Rc::default(),
            is_fault_free: !env.config.balances
                && plan.iter().all(|event| event.fault.spares_brokers()),
        };
        Self { env, clients, quorum_change: Mutex::default(), machines, members: members.into() }
    }

    /// The nodes that are in service.
    pub(crate) fn members(&self) -> Vec<HostId> {
        self.members.borrow().iter().copied().collect()
    }

    /// The members with the broker role.
    pub(crate) fn brokers(&self) -> Vec<HostId> {
        self.members().into_iter().filter(|id| self.env.topology.is_broker(*id)).collect()
    }

    /// Puts a machine into service, or takes it out.
    pub(crate) fn set_member(&self, id: HostId, is_member: bool) {
        let mut members = self.members.borrow_mut();
        if is_member {
            members.insert(id)
        } else {
            members.remove(&id)
        };
    }

    /// Takes control of a machine.
    pub(crate) async fn hold(&self, id: HostId) -> Held<'_> {
        self.machines[&id].lock().await
    }

    /// Takes control of several machines at once. Holding some while waiting for others could
    /// deadlock: a start waits for the quorum, which a held machine may have to restart for.
    pub(crate) async fn hold_all(&self, ids: &[HostId]) -> Vec<Held<'_>> {
        loop {
            if let Ok(held) = ids.iter().map(|id| self.machines[id].try_lock()).collect() {
                return held;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts all members.
    ///
    /// # Errors
    /// A member does not start.
    pub(crate) async fn start(&self) -> Result<(), String> {
        let starts = self.members().into_iter().map(async |id| self.hold(id).await.start().await);
        try_join_all(starts).await?;
        Ok(())
    }

    /// Asks once for a higher metadata level. A fault may make the request fail.
    ///
    /// # Errors
    /// No admin client can be started.
    pub(crate) async fn request_level(&self, level: MetadataLevel) -> Result<(), String> {
        let update = FeatureUpdateKey::default()
            .with_feature(METADATA_LEVEL_FEATURE.into())
            .with_max_version_level(level.0);
        let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
        let code = self.admin()?.ask(Route::Controller, request).await.map(|it| it.error_code);
        self.env.log(format!("raise the metadata level to {level}: error code {code:?}"));
        Ok(())
    }

    /// Kills all brokers.
    pub(crate) async fn kill(&self) {
        for machine in self.machines.values() {
            machine.lock().await.kill().await;
        }
    }

    /// Restarts each broker that reports a fatal error, as a service manager would, for as long as
    /// it is polled.
    ///
    /// # Errors
    /// A broker does not start again.
    pub(crate) async fn supervise(&self) -> Result<Infallible, String> {
        try_join_all(self.machines.values().map(supervise)).await?;
        std::future::pending().await
    }

    /// Starts an admin client for one command, as a command line tool does, at a random broker.
    ///
    /// # Errors
    /// The client cannot be started.
    pub(crate) fn admin(&self) -> Result<Admin, String> {
        let mut brokers = self.brokers();
        let first = usize::try_from(random() % brokers.len() as u64).unwrap_or(0);
        brokers.rotate_left(first);
        brokers.sort_by_key(|id| !self.env.observer.borrow().running.contains_key(id));
        let clients = Clients { bootstrap: bootstrap_servers(brokers), ..self.clients.clone() };
        let config = ClientConfig { api_timeout: COMMAND_TIMEOUT, ..clients.config("operator") };
        Admin::start(config).map_err(|error| error.to_string())
    }

    /// Waits until the manual allows destroying the metadata of `node`: it is not a controller, or
    /// the voters are as configured and all others have caught up. Returns false on timeout.
    ///
    /// # Errors
    /// No admin client can be started.
    pub(crate) async fn can_lose_metadata(&self, node: HostId) -> Result<bool, String> {
        let topology = &self.env.topology;
        if !topology.is_controller(node) {
            return Ok(true);
        }
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while topology.voters.len() >= 3 && Instant::now() < deadline {
            sleep(CATCH_UP_POLL_INTERVAL).await;
            let Ok(response) = self.admin()?.describe_quorum().await else { continue };
            let mut quorums = response.topics.iter().flat_map(|topic| &topic.partitions);
            let Some(quorum) = quorums.next() else { continue };
            let is_ready = |id: &HostId| {
                let mut voters = quorum.current_voters.iter();
                voters.find(|it| it.replica_id.0 == i32::from(*id)).is_some_and(|voter| {
                    let is_running = self.env.observer.borrow().running.contains_key(id);
                    *id == node || is_running && voter.log_end_offset >= quorum.high_watermark
                })
            };
            if quorum.current_voters.len() != topology.voters.len() {
                break;
            }
            if topology.voters.iter().all(is_ready) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

async fn supervise(machine: &Mutex<Machine>) -> Result<(), String> {
    let mut process = machine.lock().await.fatal_errors();
    loop {
        let fatal_error = process.borrow_and_update().clone();
        let failed = async {
            match &fatal_error {
                Some(fatal_error) => fatal_error.wait().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = process.changed() => continue,
            _ = failed => {}
        }
        let mut machine = machine.lock().await;
        if machine.has_failed() {
            machine.kill().await;
            machine.start().await?;
        }
    }
}
