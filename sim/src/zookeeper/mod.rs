//! ZooKeeper, in runs that have it: the brokers form their cluster through it, and tools write
//! commands there. Without it, none of this draws a random number or sets a timer.
//!
//! | module | purpose |
//! |---|---|
//! | `server` | the server's state machine on the simulated network |
//! | `faults` | the faults of the server and of the bridge |
//! | `tools` | how the old tools write, and the znodes that they damage |
//! | `topics` | the commands on one topic, and the check that each takes effect exactly once |
//! | `mirror` | the check that the znodes show the metadata |

mod faults;
mod mirror;
mod server;
mod tools;
mod topics;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

pub(crate) use faults::inject_faults;
pub(crate) use mirror::wait_for_mirror;
use ottla_runtime::random;
use server::Server;
use tokio::sync::{Notify, RwLock};
use tokio::time::{Instant, sleep};
pub(crate) use tools::run_tools;

use crate::names::address;
use crate::net::Network;
use crate::topology::ZOOKEEPER;

const PORT: u16 = 2181;
const CHROOT: &str = "/kafka";
const SESSION_TIMEOUT_MS: u64 = 4_000;
/// How long the bridge may take for anything. This outlasts every outage.
const TIMEOUT: Duration = Duration::from_secs(200);
/// Short, so that a client can act between the execution of a command and its acknowledgement.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The server of a run, and what its tools and faults share.
pub(crate) struct ZooKeeper {
    server: Rc<Server>,
    /// Held for writing while the server is down, and for reading while a tool talks to it. So a
    /// tool always learns the outcome of its write.
    uptime: RwLock<()>,
    /// Held for reading from a tool's command until it has been checked, and for writing by
    /// whatever would void that command.
    pub(crate) tools: RwLock<()>,
    /// Notified when a tool has written.
    written: Notify,
    /// The number of commands that were seen to take effect.
    pub(crate) commands: Cell<usize>,
}

impl ZooKeeper {
    pub(crate) fn start(net: &Network) -> Rc<Self> {
        Rc::new(Self {
            server: Server::start(net),
            uptime: RwLock::default(),
            tools: RwLock::default(),
            written: Notify::new(),
            commands: Cell::default(),
        })
    }
}

fn connect_string() -> String {
    format!("{}:{PORT}{CHROOT}", address(ZOOKEEPER))
}

/// The settings that replace those of the quorum.
pub(crate) fn broker_settings() -> [(&'static str, String); 2] {
    [
        ("zookeeper.connect", connect_string()),
        ("zookeeper.session.timeout.ms", SESSION_TIMEOUT_MS.to_string()),
    ]
}

/// Picks one of `items`, which must not be empty.
fn one_of<T: Clone>(items: &[T]) -> T {
    items[usize::try_from(random() % items.len() as u64).unwrap_or(0)].clone()
}

/// Waits for a random time below `max_ms`.
async fn pause(max_ms: u64) {
    sleep(Duration::from_millis(random() % max_ms)).await;
}

/// Waits until `check` passes, and returns its last complaint if that takes too long.
async fn until<T>(mut check: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match check() {
            Err(_) if begun.elapsed() < TIMEOUT => {
                sleep(POLL_INTERVAL.max(begun.elapsed() / 50)).await;
            }
            result => return result,
        }
    }
}
