//! The routes under `/api` that show and administer the cluster. Their bodies and their logic are
//! in `ottla-inspect`.

mod brokers;
mod groups;
mod history;
mod mirrors;
mod recoveries;
mod redrive;
mod security;
mod topics;

use std::sync::Arc;

use actix_web::HttpResponse;
use actix_web::web::Json;
pub use history::Recorder;
use ottla_inspect::Error;
use ottla_inspect::views::Viewer;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::{ApiError, ApiResult, Caller, Route};

type Reply<T> = ApiResult<Json<T>>;
type Done = ApiResult<HttpResponse>;

pub(crate) fn routes() -> Vec<Route> {
    let all = [
        brokers::routes(),
        groups::routes(),
        history::routes(),
        mirrors::routes(),
        recoveries::routes(),
        redrive::routes(),
        security::routes(),
        topics::routes(),
    ];
    all.into_iter().flatten().collect()
}

/// The query of a change that can meet obstacles.
#[derive(Deserialize, IntoParams)]
pub(crate) struct Ignore {
    /// The obstacles to override, separated by commas. An error has the name in brackets.
    ignore: Option<String>,
}

impl Ignore {
    pub(crate) fn names(&self) -> Vec<&str> {
        self.ignore.iter().flat_map(|names| names.split(',')).collect()
    }
}

pub(crate) async fn viewer(caller: Caller) -> ApiResult<Viewer> {
    Ok(Viewer {
        admin: caller.admin().await?,
        transport: Arc::clone(&caller.client().config().transport),
        may: Box::new(move |operation, resource| caller.may(operation, resource)),
    })
}

/// Responds with 204 to a change that has succeeded.
fn done(result: Result<(), impl Into<ApiError>>) -> Done {
    result.map(|()| HttpResponse::NoContent().finish()).map_err(Into::into)
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Client(error) => error.into(),
            Error::Refused(refusal) | Error::AclRefused(refusal) => refusal.into(),
            Error::NotFound(text) => Self::not_found(text),
            Error::Invalid(text) => Self::bad_request(text),
            Error::Unavailable(text) => Self::unavailable(text),
            Error::Conflict(_) | Error::Obstacle { .. } => Self::conflict(error),
        }
    }
}
