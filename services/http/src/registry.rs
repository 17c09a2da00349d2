//! The schema registry's routes. `ottla_registry::api` has their table, their rights and their
//! logic; this module only translates HTTP.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::http::header::{CONTENT_TYPE, ContentType, USER_AGENT};
use actix_web::web::{Payload, Query};
use actix_web::{FromRequest, HttpRequest, HttpResponse};
use ottla_registry::api::{
    Arguments, Call, ENDPOINTS, Endpoint, FROM_GO, FROM_JAVA, FROM_JAVASCRIPT, FROM_KAFKAJS, Kind,
    LOOKUP, Need, ON_READ_ONLY_NODE, REGISTER,
};
use ottla_registry::{Registry, RegistryError, Rights};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::body::allow_large_body;
use crate::guard::READ_ONLY;
use crate::origin::header;
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Resource, Route};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub(crate) fn routes() -> Vec<Route> {
    let any = Access::Filtered("the id, as in Metadata");
    let id = Route::get("/v1/metadata/id", any, "Returns the cluster's id", cluster_id);
    let any = Access::Filtered("the version");
    let version = Route::get("/v1/metadata/version", any, "Returns Ottla's version", version);
    ENDPOINTS.iter().copied().map(route).chain([id, version]).collect()
}

async fn version(_: Caller) -> HttpResponse {
    HttpResponse::Ok().json(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "unknown"}))
}

async fn cluster_id(caller: Caller) -> HttpResponse {
    let id = caller.state.node.cluster_id();
    let clusters = json!({"kafka-cluster": id, "schema-registry-cluster": "schema-registry"});
    HttpResponse::Ok().json(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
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
    let mut route = route.media_type(MEDIA_TYPE);
    // A read-only node answers a registration as a lookup.
    route.rules.is_safe |= std::ptr::eq(endpoint, &REGISTER);
    if endpoint.kind == Kind::Change { route } else { route.safe() }
}

fn access(need: Need) -> Access {
    Access::Checked(match need {
        Need::Cluster(operation) => return Access::Cluster(operation),
        Need::Filter => return Access::Filtered("Describe on a subject's topic; Read for schemas"),
        Need::Schema | Need::Referrer(Operation::Read) => {
            "Read or Write on the topic of a subject that has or references the schema"
        }
        Need::Subject(Operation::Read) => "Read or Write on the subject's topic",
        Need::Referrer(_) => "Write on the topic of the subject, or of one that references it",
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
    parameters.extend(client_flags(&request));
    parameters.insert(ON_READ_ONLY_NODE.to_owned(), caller.options().read_only.to_string());
    let mut call = Call { endpoint, arguments: Arguments { parameters, body: Value::Null } };
    if let Some(payload) = payload {
        caller.registry()?.authorize(&call).await?;
        allow_large_body(&request, &caller);
        let Body(body) = Body::from_request(&request, &mut payload.into_inner()).await?;
        call = call.body(body);
    }
    let only_looks_up = caller.options().read_only && std::ptr::eq(endpoint, &REGISTER);
    if only_looks_up {
        call.endpoint = &LOOKUP;
    }
    let mut response = match caller.registry()?.call(call).await {
        Err(error) if only_looks_up && error.is_not_found() => {
            return Err(ApiError::forbidden(READ_ONLY));
        }
        result => result?,
    };
    if may_be_old_java_client(&request) {
        remove_newer_fields(endpoint, &mut response);
    }
    Ok(match response {
        Value::String(schema) => HttpResponse::Ok().content_type(ContentType::json()).body(schema),
        json => HttpResponse::Ok().json(json),
    })
}

/// Names the caller's library, because libraries differ in how they treat Protobuf's maps.
fn client_flags(request: &HttpRequest) -> Vec<(String, String)> {
    let agent = header(request, USER_AGENT).unwrap_or_default();
    let version = header(request, "confluent-client-version").unwrap_or_default();
    let flags = [
        (FROM_JAVA, agent.contains("Java/")),
        (FROM_GO, agent.starts_with("Go-http-client/") || agent.starts_with("franz-go")),
        (FROM_JAVASCRIPT, version.starts_with("javascript/")),
        (FROM_KAFKAJS, agent.starts_with("@kafkajs/")),
    ];
    flags.map(|(name, is_set)| (name.to_owned(), is_set.to_string())).into()
}

/// Confluent's Java client fails on unknown fields before version 6.2. It does not send its
/// version, and 8.0 reads `guid` without asking for it, so the request has to show its age.
fn may_be_old_java_client(request: &HttpRequest) -> bool {
    let headers = request.headers();
    let starts_with = |name, start: &str| {
        headers.get(name).is_some_and(|it| it.as_bytes().starts_with(start.as_bytes()))
    };
    let mut parameters = request.query_string().split('&').filter_map(|it| it.split_once('='));
    let is_newer_request = parameters.any(|it| ["normalize", "subject", "format"].contains(&it.0))
        || request.match_info().get("guid").is_some();
    // All versions ask for the latest schema alike, but 8.0 does not run on Java 8.
    let is_latest = request.match_info().get("version") == Some("latest");
    starts_with(USER_AGENT, if is_latest { "Java/1." } else { "Java/" })
        && !is_newer_request
        && starts_with(CONTENT_TYPE, MEDIA_TYPE)
        && !headers.contains_key("confluent-accept-unknown-properties")
}

fn remove_newer_fields(endpoint: &Endpoint, response: &mut Value) {
    if let Value::Array(versions) = response {
        versions.iter_mut().for_each(|version| remove_newer_fields(endpoint, version));
    }
    let Value::Object(fields) = response else { return };
    // Clients since 7.4 apply the metadata and rules that a registration has inherited.
    let has_contract = fields.contains_key("metadata") || fields.contains_key("ruleSet");
    let has_subject = fields.contains_key("subject");
    fields.retain(|name, _| match name.as_str() {
        "guid" | "deleted" => false,
        "id" => has_subject,
        _ => has_contract || !std::ptr::eq(endpoint, &REGISTER),
    });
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
