//! The schema registry's routes. `ottla_registry::api` has their table, their rights and their
//! logic; this module only translates HTTP.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::http::header::ContentType;
use actix_web::web::{Payload, Query};
use actix_web::{FromRequest, HttpRequest, HttpResponse};
use ottla_registry::api::{Arguments, Call, ENDPOINTS, Endpoint, Kind, Need};
use ottla_registry::{Registry, RegistryError, Rights};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::body::allow_large_body;
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Resource, Route};

pub(crate) fn routes() -> Vec<Route> {
    ENDPOINTS.iter().copied().map(route).collect()
}

fn route(endpoint: &'static Endpoint) -> Route {
    let (&Endpoint { method, path, summary, .. }, access) = (endpoint, access(endpoint.need));
    let plain = move |caller, request, query| serve(endpoint, caller, request, query, None);
    let with_body = move |caller, request, query, payload| {
        serve(endpoint, caller, request, query, Some(payload))
    };
    let route = match method {
        "GET" => Route::get(path, access, summary, plain),
        "DELETE" => Route::delete(path, access, summary, plain),
        "POST" => Route::post(path, access, summary, with_body)
            .example(r#"{"schemaType":"AVRO","schema":"\"string\"","references":[]}"#),
        _ if path.starts_with("/mode") => {
            Route::put(path, access, summary, with_body).example(r#"{"mode":"READWRITE"}"#)
        }
        _ => Route::put(path, access, summary, with_body).example(r#"{"compatibility":"FULL"}"#),
    };
    let route = route.media_type("application/vnd.schemaregistry.v1+json");
    if endpoint.kind == Kind::Change { route } else { route.safe() }
}

fn access(need: Need) -> Access {
    Access::Checked(match need {
        Need::Cluster(operation) => return Access::Cluster(operation),
        Need::Filter => return Access::Filtered("Describe on a subject's topic; Read for schemas"),
        Need::Schema => "Read or Write on the topic of a subject that has or references the schema",
        Need::Subject(Operation::Read) => "Read or Write on the subject's topic",
        Need::Subject(Operation::Write) => "Write on the subject's topic",
        Need::Subject(Operation::Delete) => "Delete on the subject's topic",
        Need::Subject(Operation::AlterConfigs) => "AlterConfigs on the subject's topic",
        Need::Subject(Operation::DescribeConfigs) => {
            "DescribeConfigs or Write on the subject's topic"
        }
        Need::Subject(_) => "Describe on the subject's topic",
    })
}

async fn serve(
    endpoint: &'static Endpoint,
    caller: Caller,
    request: HttpRequest,
    Query(mut parameters): Query<BTreeMap<String, String>>,
    payload: Option<Payload>,
) -> ApiResult<HttpResponse> {
    for (name, value) in request.match_info().iter() {
        parameters.insert(name.to_owned(), percent_decode_str(value).decode_utf8_lossy().into());
    }
    let mut call = Call { endpoint, arguments: Arguments { parameters, body: Value::Null } };
    if let Some(payload) = payload {
        call.authorize(Some(&caller))?;
        allow_large_body(&request, &caller);
        let Body(body) = Body::from_request(&request, &mut payload.into_inner()).await?;
        call = call.body(body);
    }
    Ok(match caller.registry()?.call(call).await? {
        Value::String(schema) => HttpResponse::Ok().content_type(ContentType::json()).body(schema),
        json => HttpResponse::Ok().json(json),
    })
}

impl Caller {
    /// The schema registry, with this caller's rights.
    pub(crate) fn registry(&self) -> ApiResult<Registry> {
        Ok(self.part::<Registry>()?.with_rights(Arc::new(self.clone())))
    }
}

impl Rights for Caller {
    fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.may(operation, resource)
    }

    fn denied(&self, operation: Operation, resource: Resource<'_>) {
        _ = self.require(operation, resource);
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        Self::new(error.code, error.message)
    }
}
