//! Finds out who has sent a request: from the host application, the `Authorization` header, the
//! session cookie or the client's certificate, in that order.

use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::header::{AUTHORIZATION, COOKIE};
use actix_web::{HttpMessage, HttpRequest, web};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_sasl::{Proof, Secret, Verified};
use ottla_wire::base::{HashMap, Principal};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

use crate::error::{ApiError, ApiResult};
use crate::node::{Identity, Node, User};
use crate::oidc::{OidcOptions, Provider, check_groups, session_cookie, validate_session};
use crate::origin::header;

/// How long a successful check is remembered, because hashing a password takes milliseconds.
const REMEMBER: Duration = Duration::from_secs(4);
const MAX_REMEMBERED: usize = 4096;
/// Every failure takes this long, whether or not the user exists.
const FAILURE_TIME: Duration = Duration::from_millis(100);

pub(crate) struct Logins {
    /// The principal and the expiry of recent logins, by the digest of their credentials.
    recent: Mutex<HashMap<String, (Principal, Instant)>>,
    /// One check at a time, so that guessing passwords takes at most one core.
    turn: Arc<Semaphore>,
    /// The identity provider of single sign-on.
    pub(crate) provider: Option<Arc<Provider>>,
}

impl Logins {
    pub(crate) fn new(oidc: Option<OidcOptions>) -> Self {
        let provider = oidc.map(|options| Arc::new(Provider::new(options)));
        Self { recent: Mutex::default(), turn: Arc::new(Semaphore::new(1)), provider }
    }

    pub(crate) async fn identify(
        &self,
        node: &Arc<dyn Node>,
        request: &HttpRequest,
    ) -> ApiResult<Identity> {
        let vouched = request.extensions().get::<User>().cloned();
        let certified = request.conn_data::<User>().map(|user| user.0.clone());
        let principal = if let Some(User(principal)) = vouched {
            principal
        } else if !node.requires_login() {
            certified.unwrap_or(Principal::ANONYMOUS)
        } else if let Some(text) = header(request, AUTHORIZATION)
            .map(Cow::from)
            .or_else(|| session_cookie(&**node, request))
        {
            self.recall_or_verify(node, request, &text).await?
        } else {
            certified.ok_or_else(|| login_needed(&**node))?
        };
        Ok(Identity { principal, address: peer(request).ip().to_canonical() })
    }

    async fn recall_or_verify(
        &self,
        node: &Arc<dyn Node>,
        request: &HttpRequest,
        credentials: &str,
    ) -> ApiResult<Principal> {
        let (digest, now) = (Secret::new(credentials).digest(), Instant::now());
        if let Some((principal, _)) = self.recent.lock().get(&digest).filter(|it| now < it.1) {
            return Ok(principal.clone());
        }
        let malformed = || ApiError::new(40101, "expected Basic or Bearer credentials");
        let session = match &self.provider {
            Some(provider) => validate_session(&**node, provider, credentials).await,
            None => Ok(None),
        };
        let log = |error: &ApiError| node.log_failed_login(peer(request), &error.message);
        let verified = match session.inspect_err(log)? {
            Some(verified) => check_groups(&**node, verified).inspect_err(log)?,
            None => self.verify(node, request, parse(credentials).ok_or_else(malformed)?).await?,
        };
        let (principal, mut recent) = (verified.principal(), self.recent.lock());
        recent.retain(|_, (_, end)| now < *end);
        if recent.len() < MAX_REMEMBERED {
            let end = now + REMEMBER.min(Duration::from_millis(verified.lifetime_ms));
            recent.insert(digest, (principal.clone(), end));
        }
        Ok(principal)
    }

    pub(crate) async fn verify(
        &self,
        node: &Arc<dyn Node>,
        request: &HttpRequest,
        proof: Proof,
    ) -> ApiResult<Verified> {
        if let (Some(provider), Proof::Bearer(token)) = (&self.provider, &proof)
            && provider.rules().is_access_token(token.expose())
        {
            let log = |error: &ApiError| node.log_failed_login(peer(request), &error.message);
            let login = provider.validate_access_token(token.expose()).await;
            return login.and_then(|login| check_groups(&**node, login)).inspect_err(log);
        }
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let (node, peer, began) = (Arc::clone(node), peer(request), Instant::now());
        // The worker holds the turn, because a client that disconnects drops this future.
        let (verified, _) = web::block(move || (node.verify(&proof, peer), turn)).await?;
        if verified.is_none() {
            sleep_until(began + FAILURE_TIME).await;
        }
        verified.ok_or_else(|| ApiError::new(40101, "the credentials are wrong or have expired"))
    }
}

fn login_needed(node: &dyn Node) -> ApiError {
    let advice = match node.login_methods()[..] {
        ["oidc"] => {
            ": for a program, create one with `ottla configs --alter --user NAME \
             --add-config 'SCRAM-SHA-512=[password=SECRET]'`"
        }
        _ => "",
    };
    ApiError::new(40101, format!("this request needs a login{advice}"))
}

/// The peer of a Unix socket has no address, and matches only ACLs for all hosts.
pub(crate) fn peer(request: &HttpRequest) -> SocketAddr {
    request.peer_addr().unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into())
}

/// Browsers do not separate cookies by port, so the name tells the clusters on one host apart.
pub(crate) fn cookie_name(node: &dyn Node) -> String {
    let id = node.cluster_id().unwrap_or_default().chars().filter(char::is_ascii_alphanumeric);
    "ottla_".chars().chain(id.take(22)).collect()
}

pub(crate) fn cookie<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    let name = format!("{name}=");
    let lines = request.headers().get_all(COOKIE);
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&name))
}

/// Parses a scheme and its credentials. In a cookie, a colon separates them.
fn parse(credentials: &str) -> Option<Proof> {
    let (scheme, rest) = credentials.split_once([' ', ':'])?;
    match scheme.to_ascii_lowercase().as_str() {
        "basic" => {
            // Python's requests and others encode passwords as Latin-1.
            let pair = String::from_utf8(BASE64_STANDARD.decode(rest.trim()).ok()?)
                .unwrap_or_else(|it| it.into_bytes().into_iter().map(char::from).collect());
            let (user, password) = pair.split_once(':')?;
            Some(Proof::Password { user: user.to_owned(), password: Secret::new(password) })
        }
        "bearer" => Some(Proof::Bearer(Secret::new(rest.trim()))),
        "ticket" => Some(Proof::Ticket(Secret::new(rest))),
        _ => None,
    }
}
