//! The ZooKeeper server on the simulated network.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ottla_runtime::random;
use ottla_zookeeper::{Config, Delivery, SimulatedServer};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::{CHROOT, PORT};
use crate::net::{Accepted, CLIENTS, HostId, Network, Socket};
use crate::topology::ZOOKEEPER;

/// How often sessions are checked for expiry.
const TICK: Duration = Duration::from_millis(250);
/// The operation code of a multi, which follows a request's xid. Brokers write only in multis.
const MULTI: [u8; 4] = 14_i32.to_be_bytes();

pub(super) struct Server {
    machine: RefCell<SimulatedServer>,
    net: Socket,
    backlog: mpsc::UnboundedSender<Accepted>,
    /// What is to be sent on each connection. Removing a queue closes its connection.
    queues: RefCell<BTreeMap<u64, mpsc::UnboundedSender<Vec<u8>>>>,
    is_up: Cell<bool>,
    /// Whether a broker's write may end its connection, before or after it is applied.
    pub(super) is_lossy: Cell<bool>,
}

impl Server {
    pub(super) fn start(net: &Network) -> Rc<Self> {
        let properties = [("dataDir", "unused"), ("tickTime", "1000")];
        let config = Config::parse(&properties.map(|(key, value)| (key.into(), value.into())));
        let (backlog, mut accepted) = mpsc::unbounded_channel();
        let server = Rc::new(Self {
            machine: SimulatedServer::new(config.expect("the settings are valid")).into(),
            net: net.at(ZOOKEEPER),
            backlog,
            queues: RefCell::default(),
            is_up: Cell::new(false),
            is_lossy: Cell::new(false),
        });
        server.boot(true);
        let [accepting, ticking] = [(); 2].map(|()| Rc::clone(&server));
        actix_rt::spawn(async move {
            for id in 0.. {
                let Some(connection) = accepted.recv().await else { return };
                actix_rt::spawn(Rc::clone(&accepting).serve(id, connection));
            }
        });
        actix_rt::spawn(async move {
            loop {
                sleep(TICK).await;
                if ticking.is_up.get() {
                    ticking.deliver(ticking.machine.borrow_mut().on_time());
                }
            }
        });
        server
    }

    /// Ends the process. Without power, its connections fall silent instead of being reset.
    pub(super) fn stop(&self, loses_power: bool) {
        if loses_power {
            self.net.power_off()
        } else {
            self.net.close()
        }
        self.is_up.set(false);
        self.queues.borrow_mut().clear();
    }

    pub(super) fn boot(&self, keeps_data: bool) {
        self.machine.borrow_mut().restart(keeps_data);
        self.net.power_on();
        self.net.listen(PORT, self.backlog.clone());
        self.is_up.set(true);
    }

    /// Whether the znode exists. Like those below, it takes a path within the chroot.
    pub(super) fn exists(&self, path: &str) -> bool {
        self.machine.borrow().data(&format!("{CHROOT}{path}")).is_some()
    }

    /// The JSON in a znode; null if it is missing or invalid.
    pub(super) fn json(&self, path: &str) -> Value {
        let data = self.machine.borrow().data(&format!("{CHROOT}{path}"));
        data.and_then(|data| serde_json::from_slice(&data).ok()).unwrap_or_default()
    }

    pub(super) fn children(&self, path: &str) -> Vec<String> {
        self.machine.borrow().children(&format!("{CHROOT}{path}"))
    }

    /// The broker that holds `/controller`.
    pub(super) fn controller(&self) -> Option<HostId> {
        self.json("/controller")["brokerid"].as_u64()?.try_into().ok()
    }

    async fn serve(self: Rc<Self>, id: u64, Accepted { from, end }: Accepted) {
        if !self.is_up.get() {
            return;
        }
        let (queue, mut outgoing) = mpsc::unbounded_channel();
        self.queues.borrow_mut().insert(id, queue);
        let (mut reader, mut writer) = tokio::io::split(end);
        let read = async {
            while let Ok(length) = reader.read_u32().await {
                let mut frame = vec![0; length as usize];
                reader.read_exact(&mut frame).await?;
                self.on_frame(id, from, frame.into());
            }
            io::Result::Ok(())
        };
        let write = async {
            while let Some(bytes) = outgoing.recv().await {
                writer.write_all(&bytes).await?;
            }
            io::Result::Ok(())
        };
        tokio::select! {
            biased;
            _ = write => {}
            _ = read => {}
        }
        self.queues.borrow_mut().remove(&id);
        self.machine.borrow_mut().on_disconnect(id);
    }

    fn on_frame(&self, id: u64, from: HostId, frame: Bytes) {
        if !self.queues.borrow().contains_key(&id) {
            return;
        }
        let is_at_risk = self.is_lossy.get() && from != CLIENTS && frame.get(4..8) == Some(&MULTI);
        if is_at_risk && random().is_multiple_of(3) {
            self.queues.borrow_mut().remove(&id);
            if random().is_multiple_of(2) {
                return;
            }
        }
        self.deliver(self.machine.borrow_mut().on_frame(id, frame));
    }

    fn deliver(&self, deliveries: Vec<Delivery>) {
        let mut queues = self.queues.borrow_mut();
        for delivery in deliveries {
            match delivery {
                // the connection may have ended
                Delivery::Send(id, bytes) => drop(queues.get(&id).map(|it| it.send(bytes))),
                Delivery::Close(id) => drop(queues.remove(&id)),
            }
        }
    }
}
