//! The HTTP API and the web console.
//!
//! Internal to Ottla: nothing here is a stable API.
//!
//! ```text
//! Server, or a host application ─► Api::scope ─► guard ─► handler ─► the caller's Client
//! ```
//!
//! Every endpoint is a [`Route`], which cannot be made without its [`Access`]. The guard and the
//! OpenAPI description both follow from that table. The broker is behind the trait [`Node`].

mod api;
mod body;
mod caller;
mod cluster;
#[cfg(feature = "connect")]
pub mod connect;
mod connections;
mod console;
mod error;
mod guard;
mod in_flight;
mod login;
mod malformed;
mod node;
mod oidc;
mod openapi;
mod origin;
mod proxy;
mod records;
mod registry;
mod route;
mod server;
mod session;
mod state;
mod unsent;

pub use api::{Api, ApiBuilder};
pub use body::Body;
pub use caller::Caller;
pub use cluster::Recorder;
pub use error::{ApiError, ApiResult};
pub use node::{Identity, Node, User};
pub use oidc::OidcOptions;
pub use ottla_metadata::acl::{Operation, Resource};
pub use ottla_sasl::{Proof, Secret, Verified};
pub use route::{Access, Route};
pub use server::{Server, Tls, handshakes};
pub use state::Options;

/// The routes of a broker.
#[must_use]
pub fn all_routes() -> Vec<Route> {
    let mut routes = session::routes();
    routes.extend(oidc::routes());
    routes.extend(registry::routes());
    routes.extend(cluster::routes());
    #[cfg(feature = "connect")]
    routes.extend(connect::routes());
    routes.extend(records::routes());
    routes.extend(proxy::routes());
    routes.extend(console::routes());
    routes.extend(openapi::routes());
    routes
}
