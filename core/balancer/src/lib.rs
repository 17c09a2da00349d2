//! The balancer: decides which replicas move without an operator.
//!
//! The metadata, the brokers' reports of their disks and the time go in; a few moves, or the
//! reasons for waiting, come out. It stores no plan: each round asks the planner of
//! `ottla-placement` again. A move replaces one replica, and adds the new one before it removes the
//! old. The balancer never elects uncleanly, unregisters a broker or changes the voters.
//!
//! | module | decides |
//! |---|---|
//! | `config` | the settings in effect, which are the same on every node |
//! | `brokers` | which brokers are settled, down or dead |
//! | `machine` | when a round is due, and its steps |
//! | `survey` | the planner's input |
//! | `running` | which moves are in progress, and which of them are cancelled |
//! | `schedule` | which planned moves start now |
//! | `obstacle` | how the reasons for waiting are put to an operator |

mod brokers;
mod config;
mod machine;
mod obstacle;
mod running;
mod schedule;
mod survey;
mod types;

pub use brokers::active_balancer;
pub use config::{Config, Mode};
pub use machine::Balancer;
pub use types::{Action, DirMove, DirReport, FutureReport, LogReport, Reports, Round, Step};

#[cfg(test)]
mod tests;
