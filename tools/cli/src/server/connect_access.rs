//! Who may use the REST API of a worker process, and whose rights its connectors have.
//!
//! A worker has no users or ACLs of its own. It logs in to the cluster with the caller's password,
//! and asks what that user may do. Nor can it vouch for a user, as a broker does, so a connector
//! logs in with its creator's password too.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_acls_response::AclDescription;
use kafka_protocol::messages::{DescribeAclsRequest, DescribeClusterRequest};
use ottla_client::{BoxError, Client, ClientConfig, Route, Security, Tcp};
use ottla_http::{ApiError, ApiResult, Identity, Node, Operation, Proof, Resource, Verified};
use ottla_metadata::acl::{PatternFilter, Permission};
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
        let rights = Rights::ask(&client, user).await;
        client.close().await;
        rights
    }
}

/// What a user may do with the cluster.
#[derive(Default)]
struct Rights {
    /// The operations that are allowed from the worker's address, as bits of their codes (KIP-430).
    operations: i32,
    /// The user's ACLs, which tell whether the same holds for the caller's address.
    acls: Vec<AclDescription>,
}

impl Rights {
    async fn ask(client: &Client, user: &str) -> Result<Self, BoxError> {
        let admin = client.admin().await?;
        let request =
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let operations = admin.ask(Route::Any, request).await?.cluster_authorized_operations.max(0);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(Resource::CLUSTER.kind.code())
            .with_resource_name_filter(Some(Resource::CLUSTER.name.into()))
            .with_pattern_type_filter(PatternFilter::Match.code())
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = admin.ask(Route::Any, request).await?;
        if ![0, ResponseError::SecurityDisabled.code()].contains(&response.error_code) {
            return Ok(Self::default());
        }
        let acls = response.resources.into_iter().flat_map(|it| it.acls);
        let is_own = |it: &AclDescription| {
            it.principal.strip_prefix("User:").is_some_and(|name| name == user || name == "*")
        };
        Ok(Self { operations, acls: acls.filter(is_own).collect() })
    }

    fn allow(&self, operation: Operation, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_here = |acl: &AclDescription| {
            &*acl.host == "*"
                || acl.host.parse::<IpAddr>().is_ok_and(|it| it.to_canonical() == address)
                || acl.host.parse::<IpNet>().is_ok_and(|it| it.contains(&address))
        };
        let hosts = |permission: Permission, implying: Operation| -> Vec<bool> {
            let codes = [operation, implying, Operation::All].map(Operation::code);
            let acls = self.acls.iter().filter(|it| it.permission_type == permission.code());
            acls.filter(|it| codes.contains(&it.operation)).map(is_here).collect()
        };
        let implying = match operation {
            Operation::DescribeConfigs => Operation::AlterConfigs,
            _ => operation,
        };
        let grants = hosts(Permission::Allow, implying);
        // A right that no ACL grants is a super user's or the default, and holds at any address.
        self.operations & (1 << operation.code()) != 0
            && (grants.is_empty() || grants.contains(&true))
            && !hosts(Permission::Deny, operation).contains(&true)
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
        Some(Verified { user: user.clone(), lifetime_ms: u64::MAX, ticket: None })
    }

    fn allows(&self, who: &Identity, operation: Operation, resource: Resource<'_>) -> bool {
        let is_granted = |it: &Session| it.rights.allow(operation, who.address);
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
