//! A cluster of brokers, each in its own process.

use std::collections::BTreeSet;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use serde_json::Value;

use crate::raw::RawClient;
use crate::wait::{poll_until, wait_for};
use crate::{OttlaOptions, OttlaProcess, tools};

/// How long to wait for the brokers to report a change, such as that of an ISR.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

/// Running brokers with the ids 1, 2, 3 and so on.
#[derive(Debug)]
pub struct OttlaCluster {
    nodes: Vec<OttlaProcess>,
    /// The controller port of the first broker, which other nodes use to join.
    first_controller_port: u16,
}

/// Returns ports that are free now and that no other test gets, in this process or another. Binding
/// port 0 is not an option for a voter, whose address is configured before it starts, or for a
/// server that restarts on its port. The ports lie below the ephemeral range, so the OS does not
/// hand them out while their server is down.
pub fn free_ports(count: usize) -> Vec<u16> {
    static CLAIMED: Mutex<ClaimedPorts> =
        Mutex::new(ClaimedPorts { locks: Vec::new(), unused: 0..0 });
    let mut claimed = CLAIMED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::iter::repeat_with(|| claimed.next()).filter(is_free).take(count).collect()
}

/// The blocks of TCP ports that belong to this process.
struct ClaimedPorts {
    /// A UDP socket on the first port of each block, which keeps other test processes off it.
    locks: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl ClaimedPorts {
    const BLOCK: u16 = 100;

    fn next(&mut self) -> u16 {
        if let Some(port) = self.unused.next() {
            return port;
        }
        let (first, lock) = (20_000..32_000)
            .step_by(Self::BLOCK.into())
            .find_map(|first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?)))
            .expect("a block of ports is unclaimed");
        self.locks.push(lock);
        // The first port is a round number, which could also stand for a setting in some output.
        self.unused = first + 2..first + Self::BLOCK;
        first + 1
    }
}

impl OttlaCluster {
    /// Starts `count` brokers as quorum voters, all with `options`, and waits until all are ready.
    #[track_caller]
    pub fn start(count: usize, options: &OttlaOptions) -> Self {
        Self::start_each(&vec![options.clone(); count])
    }

    /// Like [`start`](Self::start), but with one set of options for each broker.
    #[track_caller]
    pub fn start_each(options: &[OttlaOptions]) -> Self {
        Self::start_voters(&Self::as_voters(options))
    }

    /// Completes the options of each broker to those of a voter, with an id and ports.
    pub fn as_voters(options: &[OttlaOptions]) -> Vec<OttlaOptions> {
        Self::configure(options, "controller.quorum.voters", |id| format!("{id}@"))
    }

    /// Like [`start`](Self::start), but configures the controllers' bootstrap addresses instead of
    /// a voter list.
    #[track_caller]
    pub fn start_by_addresses(count: usize, options: &OttlaOptions) -> Self {
        let (options, key) = (vec![options.clone(); count], "controller.quorum.bootstrap.servers");
        Self::start_voters(&Self::configure(&options, key, |_| String::new()))
    }

    /// Lists all controller addresses in the setting `key`. `prefix` maps a node id to the text
    /// before its address, such as `1@`.
    fn configure(
        options: &[OttlaOptions],
        key: &str,
        prefix: fn(u32) -> String,
    ) -> Vec<OttlaOptions> {
        let count = options.len();
        let ports = free_ports(count * 2);
        let (clients, controllers) = ports.split_at(count);
        let voters: Vec<_> = (1..)
            .zip(controllers)
            .map(|(id, port)| format!("{}127.0.0.1:{port}", prefix(id)))
            .collect();
        let voters = voters.join(",");
        (1..)
            .zip(clients.iter().zip(controllers))
            .zip(options)
            .map(|((id, (client, controller)), options)| {
                let listeners =
                    format!("PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}");
                options
                    .clone()
                    .set("node.id", id)
                    .set("process.roles", "broker,controller")
                    .set(key, &voters)
                    .set("controller.listener.names", "CONTROLLER")
                    .set("listeners", listeners)
            })
            .collect()
    }

    /// Starts brokers with the options from [`as_voters`](Self::as_voters).
    #[track_caller]
    pub fn start_voters(options: &[OttlaOptions]) -> Self {
        // Start them in parallel: no broker is ready until a majority is running.
        let started: Vec<_> =
            options.iter().cloned().map(|it| thread::spawn(move || it.start())).collect();
        // Join every thread before failing, or the brokers that did start would outlive the test.
        let started: Vec<_> = started.into_iter().map(thread::JoinHandle::join).collect();
        let nodes = started.into_iter().map(|node| node.expect("the broker starts"));
        let last_port = |it: &OttlaOptions| it.get("listeners")?.rsplit(':').next()?.parse().ok();
        Self {
            nodes: nodes.collect(),
            first_controller_port: options.first().and_then(last_port).unwrap_or(0),
        }
    }

    /// Starts a single broker that others can join.
    #[track_caller]
    pub fn start_single(options: &OttlaOptions) -> Self {
        let first_controller_port = free_ports(1).first().copied().expect("a free port");
        let mut cluster = Self { nodes: Vec::new(), first_controller_port };
        cluster.join(options, true);
        cluster
    }

    /// Starts another broker, which joins the first one, and waits until the first one lists it.
    #[track_caller]
    pub fn join(&mut self, options: &OttlaOptions, votes: bool) {
        // Use fixed ports, so the broker listens on the same ones after a restart.
        let free = free_ports(2);
        let [client, other] = free.as_slice() else { panic!("there are no free ports") };
        let port = if self.nodes.is_empty() { &self.first_controller_port } else { other };
        let mut listeners = format!("PLAINTEXT://127.0.0.1:{client}");
        if votes {
            listeners.push_str(&format!(",CONTROLLER://127.0.0.1:{port}"));
        }
        let options = options
            .clone()
            .set("node.id", self.nodes.len() + 1)
            .set("process.roles", if votes { "broker,controller" } else { "broker" })
            .set(
                "controller.quorum.bootstrap.servers",
                format!("127.0.0.1:{}", self.first_controller_port),
            )
            .set("controller.listener.names", "CONTROLLER")
            .set("listeners", listeners);
        self.nodes.push(options.start());
        let (first, id) = (self.node(1).port(), self.nodes.len());
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        wait_for("the first broker to list the new one", CHANGE_TIMEOUT, || {
            let brokers = RawClient::connect(first).ok()?.call(1, &request).ok()?.brokers;
            brokers.iter().any(|it| usize::try_from(it.node_id.0) == Ok(id)).then_some(())
        });
    }

    /// The bootstrap addresses of all brokers.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<_> = self.nodes.iter().map(OttlaProcess::bootstrap).collect();
        addresses.join(",")
    }

    /// Returns the broker with this `id`.
    ///
    /// # Panics
    /// If there is no such broker.
    pub fn node(&mut self, id: u64) -> &mut OttlaProcess {
        let index = usize::try_from(id).expect("an id") - 1;
        self.nodes.get_mut(index).expect("a broker of this cluster")
    }

    /// Restarts killed brokers in parallel, since none may become ready without the others.
    #[track_caller]
    pub fn start_again(&mut self, ids: &[u64]) {
        self.start_late(ids, &[], Duration::ZERO);
    }

    /// Like [`start_again`](Self::start_again), but starts the `late` brokers after a delay.
    #[track_caller]
    pub fn start_late(&mut self, ids: &[u64], late: &[u64], by: Duration) {
        let nodes = (1..).zip(&mut self.nodes);
        let nodes = nodes.filter(|(id, _)| ids.contains(id) || late.contains(id));
        thread::scope(|scope| {
            let started: Vec<_> = nodes
                .map(|(id, node)| {
                    let pause = if late.contains(&id) { by } else { Duration::ZERO };
                    scope.spawn(move || {
                        thread::park_timeout(pause);
                        node.start_again();
                    })
                })
                .collect();
            started.into_iter().for_each(|it| it.join().expect("the broker comes back"));
        });
    }

    /// The leader and ISR of each partition of a topic, as reported by kcat.
    #[must_use]
    pub fn partitions(&self, topic: &str) -> Vec<(u64, BTreeSet<u64>)> {
        let mut kcat = tools::kcat();
        kcat.args(["-b", &self.bootstrap(), "-L", "-J", "-t", topic]);
        let told = kcat.output().expect("kcat runs").stdout;
        let told: Value = serde_json::from_slice(&told).unwrap_or_default();
        let partitions = told["topics"][0]["partitions"].as_array().cloned().unwrap_or_default();
        let described = partitions.iter().map(|partition| {
            let in_sync = partition["isrs"].as_array().into_iter().flatten();
            let in_sync = in_sync.filter_map(|replica| replica["id"].as_u64()).collect();
            (partition["leader"].as_u64().unwrap_or(0), in_sync)
        });
        described.collect()
    }

    /// Waits until the ISR of every partition of a topic has `replicas` members.
    ///
    /// # Panics
    /// If that takes longer than 90 seconds.
    #[track_caller]
    pub fn wait_for_isr(&self, topic: &str, replicas: usize) {
        let all = poll_until(CHANGE_TIMEOUT, || {
            let partitions = self.partitions(topic);
            let is_there = |(_, in_sync): &(u64, BTreeSet<u64>)| in_sync.len() == replicas;
            (!partitions.is_empty() && partitions.iter().all(is_there)).then_some(())
        });
        assert!(all.is_some(), "not in sync: {:?}", self.partitions(topic));
    }
}
