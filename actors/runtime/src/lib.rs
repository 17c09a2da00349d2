//! The only module that touches actix arbiters and supervision. It provides cores (event loops on
//! dedicated threads or on the caller's arbiter), the supervisor, the memory budget, message
//! sending, the clock and timers.
//!
//! Advancing a test's virtual clock is a single jump: every timer that is due fires, and the call
//! returns once the broker's threads have handled them. Each broker in a process has its own clock.
//! `clippy.toml` bans the standard clocks, RNGs and hash maps, which would make a simulation
//! irreproducible.

mod activity;
mod actor_stats;
mod blocking;
mod clock;
mod concurrent_map;
mod cores;
mod deadline;
mod drain;
mod exit_notice;
mod fatal_error;
pub mod fault;
#[cfg(unix)]
mod file_limit;
mod guest;
mod in_flight;
mod join;
mod log_levels;
mod memory_budget;
mod memory_limit;
mod migration;
mod named;
mod os;
mod packing;
mod panics;
mod ports;
mod registry;
mod reply;
mod restarts;
mod scheduler;
mod send;
mod side;
mod side_task;
mod spawn;
mod supervisor;
mod threads;
mod timers;
mod times;
mod tree_entry;
pub mod watch;
mod workers;
mod world;

pub use activity::Activity;
pub use actor_stats::{ActorFailure, KindView};
pub use blocking::{BlockingError, blocking};
pub use clock::{Clock, monotonic_ms, now};
pub use concurrent_map::{ConcurrentMap, concurrent_map};
pub use cores::Cores;
pub use deadline::{DeadlineDriver, ResponseTimer, timeout_with_grace};
pub(crate) use exit_notice::Reaction;
pub use exit_notice::{ExitNotice, ExitReason};
pub use fatal_error::FatalError;
#[cfg(unix)]
pub use file_limit::raise_file_limit;
pub use in_flight::{InFlight, InFlightGuard};
pub use join::Join;
pub use log_levels::{LOGGERS, LogLevels, ROOT_LOGGER, log_levels, share_log_levels};
pub use memory_budget::{
    BASE_ALLOWANCE, MemoryBudget, MemoryGrant, MemoryPermit, Purpose, RequestTicket,
};
pub use memory_limit::{fit_memory_limit, machine_memory};
pub use named::{ActorName, start_here};
pub use panics::log_panics;
pub use ports::{ensure_port_is_free, listen_on, listen_on_loopback};
pub use registry::{Generation, Registry, Route};
pub use reply::{Reply, ReplyFuture, ReplyPort};
pub use restarts::RestartPolicy;
pub(crate) use restarts::{RestartDecision, Restarts};
pub use send::{OfferError, ask, offer, offer_to, tell, tell_to};
pub use side::SideThread;
pub use side_task::SideTask;
pub use spawn::spawn;
pub use supervisor::{Child, LastResort, Supervisor};
pub use timers::{pause_until, run_interval, run_later, sleep, timeout};
pub use times::{BOUNDS, Histogram, HistogramTotals};
pub use tree_entry::TreeEntry;
pub use world::{SimulatedWorld, is_simulated, new_id, random, serial};
