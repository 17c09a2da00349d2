//! Who may use the REST API of a worker process, and whose rights its connectors have.
//!
//! A worker has no users or ACLs of its own. It logs in to the cluster with the caller's password,
//! and asks what that user may do. Nor can it vouch for a user, as a broker does, so a connector
//! logs in with its creator's password too.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{DescribeAclsRequest, DescribeClusterRequest};
use ottla_client::{BoxError, Client, ClientConfig, Route, Security, Tcp};
use ottla_http::{ApiError, ApiResult, Identity, Node, Operation, Proof, Resource, Verified};
use ottla_inspect::acls::describe_if_enabled;
use ottla_metadata::acl::{
    Acl, AclFilter, Acls, Authorizer, PatternFilter, Permission, Subject, Verdict,
};
use ottla_sasl::{Credentials, Secret};
use ottla_wire::base::Principal;
use parking_lot::Mutex;
use tokio::time::Instant;

/// In a filter of ACLs, matches every code.
const ANY: i8 = 1;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the guard remembers a login, plus the time that a request's body may take.
const SESSION: Duration = Duration::from_secs(120);

/// Connects as the worker does, but as any user of PLAIN or SCRAM.
#[derive(Clone)]
pub(super) struct Logins {
    pub(super) config: ClientConfig,
    pub(super) security: Security,
    /// The worker's `sasl.mechanism`, if it takes passwords.
    pub(super) mechanism: Option<String>,
}

impl Logins {
    pub(super) fn config(&self, user: &str, password: &str) -> ClientConfig {
        let get = |key: &str| match key {
            // A worker that has lost its mechanism must fail, and not use its own login instead.
            "sasl.mechanism" => self.mechanism.clone().or(Some("SCRAM-SHA-512".to_owned())),
            "sasl.username" => Some(user.to_owned()),
            "sasl.password" => Some(password.to_owned()),
            _ => None,
        };
        let credentials = Credentials::from_properties(&get, || Ok(None)).ok();
        let security = credentials.and_then(|it| self.security.clone().with_login(it).ok());
        let security = security.expect("the worker has logged in with this mechanism");
        ClientConfig { transport: security.over(Arc::new(Tcp)), ..self.config.clone() }
    }

    async fn rights(&self, user: &str, password: &str) -> Result<Rights, BoxError> {
        let config = ClientConfig { api_timeout: LOGIN_TIMEOUT, ..self.config(user, password) };
        let client = Client::from_config(config);
        let rights = Rights::ask(&client).await;
        client.close().await;
        rights
    }
}

/// What a user may do with the cluster.
#[derive(Default)]
struct Rights {
    /// The operations that are allowed from the worker's address, as bits of their codes (KIP-430).
    operations: i32,
    /// The cluster's ACLs, which tell whether the same holds for the caller's address.
    acls: Acls,
    /// Those that allow something, as if they applied to every host.
    grants_anywhere: Acls,
}

impl Rights {
    fn new(operations: i32, acls: BTreeSet<Acl>) -> Self {
        let grants = acls.iter().filter(|acl| acl.permission == Permission::Allow);
        let grants_anywhere =
            grants.map(|acl| Acl { host: "*".to_owned(), ..acl.clone() }).collect();
        Self { operations, acls: acls.into_iter().collect(), grants_anywhere }
    }

    async fn ask(client: &Client) -> Result<Self, BoxError> {
        let admin = client.admin().await?;
        let request =
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let operations = admin.ask(Route::Any, request).await?.cluster_authorized_operations.max(0);
        let filter = AclFilter {
            kind: Some(Resource::CLUSTER.kind),
            name: Some(Resource::CLUSTER.name.to_owned()),
            pattern: PatternFilter::Match,
            ..AclFilter::default()
        };
        match describe_if_enabled(&admin, filter).await {
            Err(ottla_inspect::Error::AclRefused(_)) => Ok(Self::default()),
            acls => Ok(Self::new(operations, acls?)),
        }
    }

    fn allow(&self, who: &Identity, operation: Operation) -> bool {
        let subject = Subject { principal: &who.principal, host: who.address };
        let decide =
            |acls| Authorizer::default().decide(acls, subject, operation, Resource::CLUSTER);
        let holds_for_caller = match decide(&self.acls) {
            // A right that no ACL grants is a super user's or the default, and holds anywhere.
            Verdict::NotGranted => !decide(&self.grants_anywhere).is_allowed(),
            verdict => verdict.is_allowed(),
        };
        self.operations & (1 << operation.code()) != 0 && holds_for_caller
    }
}

/// Whether the cluster has ACLs. One that has none says so to every client.
pub(super) async fn has_authorizer(client: &Client) -> Result<bool, BoxError> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_pattern_type_filter(ANY)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let response = client.admin().await?.ask(Route::Any, request).await?;
    Ok(response.error_code != ResponseError::SecurityDisabled.code())
}

/// A user's latest login.
pub(super) struct Session {
    password: Secret,
    rights: Rights,
    began: Instant,
}

pub(super) struct Access {
    pub(super) logins: Logins,
    pub(super) cluster_id: String,
    /// Whether every caller is an administrator.
    pub(super) is_open: bool,
    pub(super) takes_certificates: bool,
    /// The administrators that the operator has named. Their connectors have the worker's login.
    pub(super) super_users: Vec<Principal>,
    /// By user name.
    pub(super) sessions: Mutex<BTreeMap<String, Session>>,
}

impl Access {
    fn is_super_user(&self, who: &Identity) -> bool {
        self.is_open || self.super_users.contains(&who.principal)
    }

    fn session<T>(&self, who: &Identity, read: impl FnOnce(&Session) -> T) -> Option<T> {
        let sessions = self.sessions.lock();
        sessions.get(who.principal.name()).filter(|it| it.began.elapsed() < SESSION).map(read)
    }
}

impl Node for Access {
    fn cluster_id(&self) -> Option<&str> {
        Some(&self.cluster_id)
    }

    /// Connect's routes make no requests as the caller.
    fn client_config(&self, _: &Identity) -> ClientConfig {
        self.logins.config.clone()
    }

    fn requires_login(&self) -> bool {
        !self.is_open
    }

    fn login_methods(&self) -> Vec<&'static str> {
        let password = self.logins.mechanism.as_ref().map(|_| "password");
        password.into_iter().chain(self.takes_certificates.then_some("certificate")).collect()
    }

    fn verify(&self, proof: &Proof, peer: SocketAddr) -> Option<Verified> {
        // Without SASL, the cluster would accept any password.
        let (Proof::Password { user, password }, Some(_)) = (proof, &self.logins.mechanism) else {
            return None;
        };
        let login = self.logins.rights(user, password.expose());
        let rights = tokio::runtime::Handle::current().block_on(login);
        let report = |error: &BoxError| tracing::warn!(%peer, user, %error, "HTTP login failed");
        let rights = rights.inspect_err(report).ok()?;
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, it| it.began.elapsed() < SESSION);
        let session = Session { password: password.clone(), rights, began: Instant::now() };
        sessions.insert(user.clone(), session);
        Some(Verified::new(user.clone(), u64::MAX))
    }

    fn allows(&self, who: &Identity, operation: Operation, resource: Resource<'_>) -> bool {
        let is_granted = |it: &Session| it.rights.allow(who, operation);
        self.is_super_user(who)
            || resource == Resource::CLUSTER && self.session(who, is_granted) == Some(true)
    }

    fn log_denial(&self, who: &Identity, operation: Operation, _: Resource<'_>) {
        let principal = who.principal.as_str();
        tracing::info!(principal, host = %who.address, %operation, "HTTP request denied");
    }

    fn password(&self, who: &Identity) -> ApiResult<Option<Secret>> {
        if self.is_super_user(who) {
            return Ok(None);
        }
        let password = self.session(who, |it| it.password.clone());
        password.map(Some).ok_or_else(|| ApiError::new(40101, "the login has expired"))
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::acl::PatternType;

    use super::*;

    fn acl(permission: Permission, user: &str, operation: Operation, host: &str) -> Acl {
        Acl {
            kind: Resource::CLUSTER.kind,
            name: Resource::CLUSTER.name.to_owned(),
            pattern: PatternType::Literal,
            principal: format!("User:{user}"),
            host: host.to_owned(),
            operation,
            permission,
        }
    }

    #[test]
    fn a_right_must_hold_at_the_addresses_of_both_worker_and_caller() {
        use Operation::{All, AlterConfigs, DescribeConfigs};
        use Permission::{Allow, Deny};
        let ann = Identity { principal: Principal::user("ann"), address: [127, 0, 0, 2].into() };
        for (acls, expected) in [
            (vec![], true),
            (vec![acl(Allow, "bob", All, "127.0.0.1")], true),
            (vec![acl(Allow, "ann", AlterConfigs, "127.0.0.0/24")], true),
            (vec![acl(Allow, "ann", AlterConfigs, "127.0.0.1")], false),
            (vec![acl(Allow, "*", All, "127.0.0.1"), acl(Deny, "ann", All, "127.0.0.3")], false),
            (vec![acl(Allow, "ann", All, "*"), acl(Deny, "*", All, "127.0.0.2")], false),
        ] {
            let allows = |at_worker| {
                Rights::new(at_worker, acls.iter().cloned().collect()).allow(&ann, DescribeConfigs)
            };
            assert_eq!(allows(1 << DescribeConfigs.code()), expected, "{acls:?}");
            assert!(!allows(0), "{acls:?}");
        }
    }
}
