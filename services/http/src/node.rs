//! What the HTTP API needs from the process that it runs in: logins, rights and connections.

use std::net::{IpAddr, SocketAddr};

use futures_util::future::LocalBoxFuture;
use ottla_client::ClientConfig;
use ottla_metadata::acl::{Operation, Resource};
use ottla_sasl::{Proof, Secret, Verified};
use ottla_wire::base::Principal;

use crate::error::ApiResult;

/// Who a request comes from, as ACLs see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The authenticated user; anonymous only if the node has no logins.
    pub principal: Principal,
    /// The address of the peer. No header changes it.
    pub address: IpAddr,
}

/// A user whom the host application has authenticated. A request that has one in its extensions
/// needs no login, and gets that user's ACLs and quotas.
#[derive(Clone, Debug)]
pub struct User(pub(crate) Principal);

impl User {
    /// The user whom ACLs call `User:name`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(Principal::user(name))
    }
}

/// The broker, or whatever else serves the routes.
pub trait Node: Send + Sync + 'static {
    /// The cluster's id, if it is known without a request.
    fn cluster_id(&self) -> Option<&str>;
    /// The settings of a client that has the rights and quotas of `who` on every node.
    fn client_config(&self, who: &Identity) -> ClientConfig;
    /// Where Kafka clients reach this node, each as `PROTOCOL://host:port`.
    fn listeners(&self) -> Vec<String> {
        Vec::new()
    }
    /// The certificate in PEM that the clients of one of the [`Self::listeners`] must trust, if
    /// this node has it.
    fn authority(&self, _listener: &str) -> Option<String> {
        None
    }
    /// Whether anonymous requests are rejected.
    fn requires_login(&self) -> bool;
    /// Those of `oidc`, `password`, `token` and `certificate` that can be used.
    fn login_methods(&self) -> Vec<&'static str>;
    /// Checks a login, and logs a failure. Blocks for some milliseconds.
    fn verify(&self, proof: &Proof, peer: SocketAddr) -> Option<Verified>;
    /// Logs a failed single sign-on, if the node offers that.
    fn log_failed_login(&self, _peer: SocketAddr, _reason: &str) {}
    /// The id of a node that takes people's groups from a claim that this one does not read.
    fn node_with_other_groups_claim(&self) -> Option<i32> {
        None
    }
    /// The key with which all nodes sign sessions of single sign-on, if there is one yet.
    fn session_secret(&self) -> Option<Secret> {
        None
    }
    /// Generates that key and shares it with the other nodes, or says why it cannot.
    fn create_session_secret(&self) -> LocalBoxFuture<'_, Result<Secret, String>> {
        Box::pin(async { Err("this server is not a broker".to_owned()) })
    }
    /// Whether the ACLs allow the operation. Logs nothing.
    fn allows(&self, who: &Identity, operation: Operation, resource: Resource<'_>) -> bool;
    /// Logs and counts a denial.
    fn log_denial(&self, who: &Identity, operation: Operation, resource: Resource<'_>);
    /// The password with which a connector of `who` logs in, if the node cannot vouch for users.
    ///
    /// # Errors
    /// One is needed, and not known.
    fn password(&self, _who: &Identity) -> ApiResult<Option<Secret>> {
        Ok(None)
    }
}
