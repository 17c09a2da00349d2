//! The console's session: a cookie that every node can check without shared state.

use actix_web::http::header::SET_COOKIE;
use actix_web::{HttpRequest, HttpResponse, web};
use ottla_sasl::{Proof, Secret};
use ottla_wire::base::Principal;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::login::cookie_name;
use crate::oidc::log_out_cookies;
use crate::state::State;
use crate::{Access, ApiError, ApiResult, Body, Route};

/// Browsers drop longer cookies.
pub(crate) const MAX_COOKIE_BYTES: usize = 4000;

pub(crate) fn routes() -> Vec<Route> {
    let path = "/api/session";
    vec![
        Route::get(path, Access::Public, "Says who is logged in", show).returns::<Session>(),
        Route::post(path, Access::Public, "Logs in and sets a cookie", log_in)
            .body::<Login>()
            .returns::<Session>()
            .safe(),
        Route::delete(path, Access::Public, "Removes the cookie", log_out).safe(),
    ]
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Session {
    /// Null until the caller has logged in.
    principal: Option<String>,
    login_required: bool,
    /// Any of `oidc`, `password`, `token` and `certificate`.
    methods: Vec<&'static str>,
    read_only: bool,
    export: bool,
}

impl Session {
    pub(crate) fn new(state: &State, principal: Option<Principal>) -> Self {
        Self {
            principal: principal.map(|it| it.to_string()),
            login_required: state.node.requires_login(),
            methods: state.node.login_methods(),
            read_only: state.options.read_only,
            export: state.options.export,
        }
    }
}

/// A user name and a password, or an OAuth token.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default)]
struct Login {
    username: String,
    password: String,
    token: String,
}

async fn show(state: web::Data<State>, request: HttpRequest) -> web::Json<Session> {
    let identity = state.logins.identify(&state.node, &request).await;
    web::Json(Session::new(&state, identity.ok().map(|it| it.principal)))
}

async fn log_in(
    state: web::Data<State>,
    request: HttpRequest,
    Body(login): Body<Login>,
) -> ApiResult<HttpResponse> {
    let token = login.token.trim();
    let proof = match token.len() {
        0 => Proof::Password { user: login.username, password: Secret::new(login.password) },
        1..MAX_COOKIE_BYTES => Proof::Bearer(Secret::new(token)),
        _ => return Err(ApiError::new(413, "the token is too long for a browser's cookie")),
    };
    let verified = state.logins.verify(&state.node, &request, proof).await?;
    let value = match &verified.ticket {
        Some(ticket) => format!("ticket:{}", ticket.expose()),
        None => format!("bearer:{token}"),
    };
    let cookie =
        set_cookie(&request, &cookie_name(&*state.node), &value, verified.lifetime_ms / 1000);
    let session = Session::new(&state, Some(verified.principal()));
    Ok(HttpResponse::Ok().insert_header((SET_COOKIE, cookie)).json(session))
}

async fn log_out(state: web::Data<State>, request: HttpRequest) -> HttpResponse {
    let cookie = set_cookie(&request, &cookie_name(&*state.node), "", 0);
    let mut response = HttpResponse::NoContent();
    for cookie in std::iter::once(cookie).chain(log_out_cookies(&*state.node, &request)) {
        response.append_header((SET_COOKIE, cookie));
    }
    response.finish()
}

/// The cookie is for the whole host, because a proxy may add a prefix that is not known here.
pub(crate) fn set_cookie(request: &HttpRequest, name: &str, value: &str, seconds: u64) -> String {
    let secure = if request.connection_info().scheme() == "https" { "; Secure" } else { "" };
    format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}")
}
