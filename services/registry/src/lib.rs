//! The schema registry and its clients.
//!
//! Internal to Ottla: only what `ottla::schemas` re-exports is a stable API.
//!
//! Every operation is a [`Call`](api::Call) of Confluent's REST API. A [`Registry`] sends it to a
//! remote registry, or answers it from its own copy of the topic `_schemas`:
//!
//! ```text
//! Registry ─► Remote ─► HTTP
//!     └─────► Store ─► api (pure: state and call ─► response and records) ─► conditional append
//!               ▲                                                                   │
//!             State ◄────────────────────── _schemas ◄──────────────────────────────┘
//! ```

pub mod api;
mod audit;
mod cache;
mod codec;
mod error;
mod imports;
pub mod migration;
mod record;
mod registry;
mod remote;
mod rights;
mod state;
mod store;
mod subject;
mod validation;
mod worker;

pub use audit::Audit;
pub use codec::Registered;
pub use error::RegistryError;
pub use ottla_schema::{
    Definition, Format, Framed, JsonStyle, Part, Reference, Schema, SchemaError, SchemaId, budget,
};
pub use registry::{Registry, SubjectVersion};
#[doc(hidden)]
pub use remote::split_login;
pub use rights::{Operation, Rights};
pub use state::Skipped;
pub use validation::Checker;
