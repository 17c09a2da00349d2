//! The invariants of a run.
//!
//! | module | checks |
//! |---|---|
//! | `history` | the results that the clients of the plain topic received, against its final logs |
//! | `ledger` | the keyed and transactional writes, against all that was read |
//! | `compaction` | which records the cleaner may remove, and that it does |
//! | `transactions` | the outcome of each transaction, and its group offsets |
//! | `jobs` | the deliveries and acknowledgements of the queue |
//! | `tenants` | the records of topics that are deleted and created again |
//! | `epochs` | the table of leader epochs of each replica, against its batches |
//! | `replica` | the contents of each replica, read from its disk |
//! | `durability` | what a power loss would leave after an acknowledgement or a truncation |
//! | `losses` | which records a destructive fault excuses |
//! | `observer` | the metadata, while the run goes on |
//! | `brokers` | that a leader has a log, and that a broker with a lease keeps its place |
//! | `panics` | the assertions and state validators of brokers and clients |
//! | `progress` | the ISR, while the clients run |
//! | `failover` | that a leader which cannot serve is replaced in time |
//! | `recovery` | the state of the cluster once all faults have ended |
//! | `admin` | the responses to the operator's requests |
//! | `availability` | that an incident without a loss needs no operator and no new producer |
//! | `idle_week` | that no clock deletes a job, a dead letter or an offset that still waits |
//! | `wire` | the requests and responses on a connection |

pub(crate) mod admin;
pub(crate) mod availability;
mod brokers;
pub(crate) mod compaction;
pub(crate) mod durability;
pub(crate) mod epochs;
pub(crate) mod failover;
pub(crate) mod history;
pub(crate) mod idle_week;
pub(crate) mod jobs;
pub(crate) mod ledger;
pub(crate) mod losses;
pub(crate) mod observer;
pub(crate) mod panics;
pub(crate) mod progress;
pub(crate) mod recovery;
pub(crate) mod replica;
pub(crate) mod tenants;
pub(crate) mod transactions;
pub(crate) mod wire;
