//! Single sign-on for the console, by OpenID Connect's code flow with PKCE.
//!
//! The provider redirects to the console's page, which passes the code on. So no node needs to know
//! its address behind a proxy, and each step may reach another node.

mod cookies;
mod provider;

use std::fmt::Display;
use std::sync::Arc;

use actix_web::http::header::SET_COOKIE;
use actix_web::{HttpRequest, HttpResponse, web};
use ottla_runtime::new_id;
use ottla_sasl::{IdTokenRules, IdTokenUse, Secret, SignIn, ValidToken, Verified};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::cookies::{has_logged_out, new_session, session_secret, sign_in_cookies};
pub(crate) use self::cookies::{log_out_cookies, session_cookie, validate_session};
pub(crate) use self::provider::Provider;
use crate::guard::audit_sign_in;
use crate::login::{cookie, cookie_name, peer};
use crate::session::{Session, set_cookie};
use crate::state::State;
use crate::{Access, ApiError, ApiResult, Body, Node, Route};

const TRUSTSTORE: &str = "ottla.http.oidc.truststore.location";
/// How long a person may take at the provider.
const SIGN_IN_SECONDS: u64 = 1_800;

/// The settings `ottla.http.oidc.*`.
#[derive(Clone, Debug)]
pub struct OidcOptions {
    rules: IdTokenRules,
    scope: String,
    truststore: Option<String>,
}

impl OidcOptions {
    /// Reads a broker's validated settings, with their defaults. `None` without an issuer.
    pub fn read<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let text = |key| get(key).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
        let number = |key| text(key).and_then(|it| it.parse::<i64>().ok()).unwrap_or_default();
        Some(Self {
            rules: IdTokenRules {
                issuer: text("ottla.http.oidc.issuer")?,
                client_id: text("ottla.http.oidc.client.id")?,
                client_secret: text("ottla.http.oidc.client.secret").map(Secret::new),
                audience: text("ottla.http.oidc.audience"),
                groups_claim: text("ottla.http.oidc.groups.claim"),
                user_claim: text("ottla.http.oidc.user.claim")?,
                user_prefix: text("ottla.http.oidc.user.prefix").unwrap_or_default(),
                clock_skew_ms: 1_000 * number("sasl.oauthbearer.clock.skew.seconds"),
                session_ms: number("ottla.http.session.ms"),
            },
            scope: text("ottla.http.oidc.scope").unwrap_or_default(),
            truststore: text(TRUSTSTORE),
        })
    }
}

pub(crate) fn routes() -> Vec<Route> {
    let path = "/api/session/oidc";
    vec![
        Route::post(path, Access::Public, "Begins a single sign-on", begin)
            .body::<SignInRequest>()
            .returns::<SignInRedirect>()
            .safe(),
        Route::put(path, Access::Public, "Completes a single sign-on and sets a cookie", complete)
            .body::<SignInCode>()
            .returns::<Session>()
            .safe(),
    ]
}

#[derive(Deserialize, ToSchema)]
struct SignInRequest {
    /// The console's address, which the provider must know.
    redirect_uri: String,
}

#[derive(Serialize, ToSchema)]
struct SignInRedirect {
    /// Where the browser signs in.
    url: String,
}

/// The console's address, and the parameters with which the provider has redirected to it.
#[derive(Deserialize, ToSchema)]
struct SignInCode {
    redirect_uri: String,
    state: Option<String>,
    code: Option<String>,
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

async fn begin(
    state: web::Data<State>,
    request: HttpRequest,
    Body(body): Body<SignInRequest>,
) -> ApiResult<HttpResponse> {
    let node = &*state.node;
    let seed = format!("{}{}", new_id().simple(), new_id().simple());
    let (provider, asks_again) = (provider(&state)?, has_logged_out(node, &request));
    let url =
        provider.authorization_url(&sign_in(node, &seed), &body.redirect_uri, asks_again).await?;
    if provider.rules().groups_claim.is_some() {
        // A new secret reaches the other nodes while the person is at the provider.
        session_secret(node).await?;
    }
    let cookie = set_cookie(&request, &seed_cookie(node), &seed, SIGN_IN_SECONDS);
    Ok(HttpResponse::Ok().insert_header((SET_COOKIE, cookie)).json(SignInRedirect { url }))
}

async fn complete(
    state: web::Data<State>,
    request: HttpRequest,
    Body(body): Body<SignInCode>,
) -> ApiResult<HttpResponse> {
    let started = start_session(&state, provider(&state)?, &request, body).await;
    started.inspect_err(|error| state.node.log_failed_login(peer(&request), &error.message))
}

async fn start_session(
    state: &State,
    provider: &Arc<Provider>,
    request: &HttpRequest,
    body: SignInCode,
) -> ApiResult<HttpResponse> {
    let node = &*state.node;
    let sign_in = cookie(request, &seed_cookie(node))
        .map(|seed| sign_in(node, seed))
        .filter(|it| body.state == Some(it.state()))
        .ok_or_else(|| {
            refusal("the state is not that of this browser's last sign-in: try again")
        })?;
    if body.iss.is_some_and(|issuer| !provider.is_issuer(&issuer)) {
        return Err(refusal("the redirect's issuer is not ottla.http.oidc.issuer"));
    }
    let Some(code) = body.code else {
        let reason = body.error_description.or(body.error).unwrap_or_default();
        let reason: String = reason.chars().take(300).collect();
        return Err(refusal(format!("the provider refuses: {reason:?}")));
    };
    let tokens = provider.redeem(&sign_in, &code, &body.redirect_uri).await?;
    let ValidToken { login, claims } =
        provider.validate(tokens.id.expose(), IdTokenUse::SignIn, &sign_in).await?;
    let groups = provider.groups(&claims, &tokens).await?;
    // Most providers omit the claim for a person without groups, so its absence is no refusal.
    if groups.is_none() {
        let sent = Vec::from_iter(claims.as_object().into_iter().flat_map(|it| it.keys()));
        tracing::warn!(
            principal = login.principal().as_str(),
            claims = ?sent,
            "the provider has sent no groups, so no Allow or Deny for a group applies: if this \
             person has groups, check ottla.http.oidc.groups.claim and ottla.http.oidc.scope"
        );
    }
    let login = check_groups(node, Verified { groups: groups.unwrap_or_default(), ..login })?;
    let value = new_session(node, provider, &sign_in, &tokens.id, &login).await?;
    let mut response = HttpResponse::Ok();
    for cookie in sign_in_cookies(node, request, &value, login.lifetime_ms / 1000)? {
        response.append_header((SET_COOKIE, cookie));
    }
    response.append_header((SET_COOKIE, set_cookie(request, &seed_cookie(node), "", 0)));
    audit_sign_in(&login.principal(), request);
    Ok(response.json(Session::new(state, Some(login.principal()))))
}

/// Refuses a login without groups if another node might have found some, whose Deny would apply.
pub(crate) fn check_groups(node: &dyn Node, login: Verified) -> ApiResult<Verified> {
    match node.node_with_other_groups_claim() {
        Some(other) if login.groups.is_empty() => Err(refusal(format!(
            "your groups are unknown here: this node and node {other} need the same \
             ottla.http.oidc.groups.claim"
        ))),
        _ => Ok(login),
    }
}

fn sign_in<'a>(node: &'a dyn Node, seed: &'a str) -> SignIn<'a> {
    SignIn { seed, cluster_id: node.cluster_id().unwrap_or_default() }
}

fn seed_cookie(node: &dyn Node) -> String {
    cookie_name(node) + "_sign_in"
}

fn provider(state: &State) -> ApiResult<&Arc<Provider>> {
    let provider = state.logins.provider.as_ref();
    provider.ok_or_else(|| ApiError::not_found("this node has no ottla.http.oidc.issuer"))
}

fn refusal(reason: impl Display) -> ApiError {
    ApiError::new(40101, reason).at("single sign-on failed")
}
