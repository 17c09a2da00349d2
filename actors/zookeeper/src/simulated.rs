//! The state machine without sockets or files, for the simulator. Every write is durable at once.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use ottla_runtime::{new_id, now, random};

use crate::config::Config;
use crate::machine::{ConnectionId, Machine, Output, SessionSeed};
use crate::protocol::{ConnectRequest, Malformed, Request};
use crate::state::State;

/// What happens to a connection, whose number the caller has chosen.
#[derive(Debug)]
pub enum Delivery {
    /// These bytes are sent on it.
    Send(u64, Vec<u8>),
    /// It is closed.
    Close(u64),
}

/// A server that is fed frames and returns frames.
pub struct SimulatedServer {
    config: Arc<Config>,
    machine: Machine,
    /// The connections that have sent their connect request.
    connected: BTreeSet<u64>,
}

impl SimulatedServer {
    /// A server without data.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let machine = Machine::new(now(), Arc::clone(&config), State::new());
        Self { config, machine, connected: BTreeSet::new() }
    }

    /// Forgets all connections and watches, and unless `keeps_data` the znodes and sessions too.
    pub fn restart(&mut self, keeps_data: bool) {
        let state = if keeps_data { self.machine.state().clone() } else { State::new() };
        self.machine = Machine::new(now(), Arc::clone(&self.config), state);
        self.connected.clear();
    }

    /// Serves a frame, given without its length.
    pub fn on_frame(&mut self, connection: u64, frame: Bytes) -> Vec<Delivery> {
        let (id, mut out) = (ConnectionId(connection), Vec::new());
        let served = match self.connected.insert(connection) {
            true => ConnectRequest::decode(frame).map(|request| {
                let seed = SessionSeed { id: random(), password: new_id().into_bytes() };
                let address = (Ipv4Addr::UNSPECIFIED, 0).into();
                self.machine.on_connect(now(), id, address, &request, seed, &mut out);
            }),
            false => Request::decode(frame)
                .map(|(xid, request)| self.machine.on_request(now(), id, xid, request, &mut out)),
        };
        if served == Err(Malformed) {
            out.push(Output::Close(id));
        }
        deliveries(&mut self.machine, out)
    }

    /// A connection has ended.
    pub fn on_disconnect(&mut self, connection: u64) {
        self.connected.remove(&connection);
        self.machine.on_disconnect(ConnectionId(connection));
    }

    /// Expires the sessions that are due.
    pub fn on_time(&mut self) -> Vec<Delivery> {
        let mut out = Vec::new();
        self.machine.on_time(now(), &mut out);
        deliveries(&mut self.machine, out)
    }

    /// The data of a znode.
    #[must_use]
    pub fn data(&self, path: &str) -> Option<Bytes> {
        self.machine.state().tree.get(path).map(|it| it.data.clone().unwrap_or_default())
    }

    /// The names of a znode's children, sorted.
    #[must_use]
    pub fn children(&self, path: &str) -> Vec<String> {
        self.machine.state().tree.children(path)
    }
}

fn deliveries(machine: &mut Machine, outputs: Vec<Output>) -> Vec<Delivery> {
    outputs.iter().for_each(|output| machine.on_release(now(), output));
    let delivery = |output| match output {
        Output::Log(_) => None,
        Output::Respond(id, frame) | Output::Notify(id, frame) => {
            Some(Delivery::Send(id.0, frame.concat()))
        }
        Output::Close(id) => Some(Delivery::Close(id.0)),
    };
    outputs.into_iter().filter_map(delivery).collect()
}
