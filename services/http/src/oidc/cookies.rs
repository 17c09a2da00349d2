//! The cookies that hold a session of single sign-on.
//!
//! The session is the ID token if that suffices, because every release reads that form and it needs
//! no key. Otherwise the cluster signs it, and it may take a second cookie.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use ottla_runtime::now;
use ottla_sasl::{IdTokenUse, Secret, SessionKey, SignIn, Verified};
use tokio::time::timeout;

use super::{Provider, refusal, sign_in};
use crate::login::{cookie, cookie_name};
use crate::session::{MAX_COOKIE_BYTES, set_cookie};
use crate::{ApiError, ApiResult, Node};

/// Precedes the seed and the ID token.
const TOKEN: &str = "oidc:";
/// Precedes a session that the cluster has signed.
const SIGNED: &str = "signed:";
/// How long a browser remembers a logout, which should outlast the provider's own session.
const LOGGED_OUT_SECONDS: u64 = 90 * 86_400;
const SECRET_TIMEOUT: Duration = Duration::from_secs(15);

/// The value of the session's cookies for `login`, whom `token` names.
pub(super) async fn new_session(
    node: &dyn Node,
    provider: &Arc<Provider>,
    sign_in: &SignIn<'_>,
    token: &Secret,
    login: &Verified,
) -> ApiResult<String> {
    let value = format!("{TOKEN}{}.{}", sign_in.seed, token.expose());
    if value.len() < MAX_COOKIE_BYTES && validate_session(node, provider, &value).await.is_ok() {
        return Ok(value);
    }
    let key = session_key(node, session_secret(node).await?);
    let session = provider.rules().sign_session(&key, login, now().wall_ms);
    Ok(format!("{SIGNED}{}", session.expose()))
}

/// The login in `value`; `None` if single sign-on has not set it.
pub(crate) async fn validate_session(
    node: &dyn Node,
    provider: &Arc<Provider>,
    value: &str,
) -> ApiResult<Option<Verified>> {
    if let Some((seed, token)) = value.strip_prefix(TOKEN).and_then(|it| it.split_once('.')) {
        let valid = provider.validate(token, IdTokenUse::Session, &sign_in(node, seed)).await?;
        return Ok(Some(valid.login));
    }
    let Some(session) = value.strip_prefix(SIGNED) else { return Ok(None) };
    let secret = node.session_secret().ok_or_else(|| refusal("the session's key is deleted"))?;
    let key = session_key(node, secret);
    provider.rules().validate_session(&key, session, now().wall_ms).map(Some).map_err(refusal)
}

/// The cluster's secret, which is generated at its first use.
pub(super) async fn session_secret(node: &dyn Node) -> ApiResult<Secret> {
    if let Some(secret) = node.session_secret() {
        return Ok(secret);
    }
    let created = timeout(SECRET_TIMEOUT, node.create_session_secret()).await;
    created.unwrap_or_else(|_| Err("the controller does not respond".to_owned())).map_err(|why| {
        ApiError::unavailable(format!("cannot store ottla.http.session.secret: {why}"))
    })
}

fn session_key(node: &dyn Node, secret: Secret) -> SessionKey<'_> {
    SessionKey { secret, cluster_id: node.cluster_id().unwrap_or_default() }
}

/// The `Set-Cookie` headers that start a session. Two cookies are the most, because nginx and curl
/// limit a header to 8 KiB.
pub(super) fn sign_in_cookies(
    node: &dyn Node,
    request: &HttpRequest,
    value: &str,
    seconds: u64,
) -> ApiResult<Vec<String>> {
    let (first, rest) = value.split_at_checked(MAX_COOKIE_BYTES).unwrap_or((value, ""));
    if rest.len() > MAX_COOKIE_BYTES {
        return Err(refusal("the user name is too long for a cookie"));
    }
    Ok(vec![
        set_cookie(request, &cookie_name(node), first, seconds),
        set_cookie(request, &second_name(node), rest, if rest.is_empty() { 0 } else { seconds }),
        set_cookie(request, &logged_out_name(node), "", 0),
    ])
}

/// The value of the session's cookies, however its user has logged in.
pub(crate) fn session_cookie<'a>(
    node: &dyn Node,
    request: &'a HttpRequest,
) -> Option<Cow<'a, str>> {
    let first = cookie(request, &cookie_name(node))?;
    let is_split = first.starts_with(SIGNED) && first.len() == MAX_COOKIE_BYTES;
    let rest = is_split.then(|| cookie(request, &second_name(node))).flatten();
    Some(rest.map_or(first.into(), |rest| format!("{first}{rest}").into()))
}

/// The further `Set-Cookie` headers of a logout, if it ends a session of single sign-on.
pub(crate) fn log_out_cookies(node: &dyn Node, request: &HttpRequest) -> Vec<String> {
    let value = cookie(request, &cookie_name(node)).unwrap_or_default();
    if !value.starts_with(TOKEN) && !value.starts_with(SIGNED) {
        return Vec::new();
    }
    vec![
        set_cookie(request, &second_name(node), "", 0),
        set_cookie(request, &logged_out_name(node), "1", LOGGED_OUT_SECONDS),
    ]
}

/// Whether this browser's last session of single sign-on was ended by a logout.
pub(super) fn has_logged_out(node: &dyn Node, request: &HttpRequest) -> bool {
    cookie(request, &logged_out_name(node)).is_some()
}

fn second_name(node: &dyn Node) -> String {
    cookie_name(node) + "_2"
}

fn logged_out_name(node: &dyn Node) -> String {
    cookie_name(node) + "_logged_out"
}
