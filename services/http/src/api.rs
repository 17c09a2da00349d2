//! Turns the route table into an actix-web scope.

use std::future::ready;
use std::sync::Arc;

use actix_web::error::{PathError, QueryPayloadError};
use actix_web::guard::fn_guard;
use actix_web::http::header::{ACCEPT, ALLOW, LOCATION};
use actix_web::middleware::from_fn;
use actix_web::{HttpRequest, HttpResponse, Resource, Scope, web};
use serde_json::json;

use crate::guard::guard;
use crate::malformed::without_types;
use crate::proxy::Instances;
use crate::state::State;
use crate::{Access, ApiError, Node, Options, Route};

/// Routes and their shared state. Clones share both.
#[derive(Clone)]
pub struct Api(Arc<State>);

/// Collects the routes and the parts of an [`Api`].
#[must_use]
pub struct ApiBuilder(State);

impl ApiBuilder {
    /// Adds routes. Of two paths that match, the earlier one is used.
    pub fn routes(mut self, routes: Vec<Route>) -> Self {
        self.0.routes.extend(routes);
        self
    }

    /// Adds a value that handlers get by its type, from [`Caller::part`](crate::Caller::part).
    pub fn part(mut self, part: impl Send + Sync + 'static) -> Self {
        self.0.parts.push(Box::new(part));
        self
    }

    /// Finishes the API. Nothing is started.
    #[must_use]
    pub fn build(self) -> Api {
        Api(Arc::new(self.0))
    }
}

impl Api {
    /// Returns a builder without routes.
    pub fn builder(node: impl Node, options: Options) -> ApiBuilder {
        ApiBuilder(State::new(Arc::new(node), options)).part(Instances::default())
    }

    /// The service for all paths below `prefix`, which may be empty.
    #[must_use]
    pub fn scope(&self, prefix: &str) -> Scope {
        let path = web::PathConfig::default().error_handler(|error, _| match error {
            PathError::Deserialize(error) => ApiError::bad_request(without_types(error)).into(),
            error => ApiError::bad_request(error).into(),
        });
        let query = web::QueryConfig::default().error_handler(|error, _| match error {
            QueryPayloadError::Deserialize(error) => ApiError::bad_request(error).into(),
            error => ApiError::bad_request(error).into(),
        });
        let mut scope = web::scope(prefix.trim_end_matches('/'))
            .app_data(web::Data::from(Arc::clone(&self.0)))
            .app_data(path)
            .app_data(query)
            .service(web::resource("").to(add_slash));
        if self.0.node.cluster_id().is_some() {
            let is_program = fn_guard(|request| {
                let accepted = request.head().headers().get(ACCEPT).and_then(|it| it.to_str().ok());
                !accepted.is_some_and(|it| it.contains("text/html"))
            });
            let route = Route::get("/", Access::Filtered("the version"), "", version);
            scope = scope.service(self.resource(&[&route]).guard(is_program));
        }
        let mut routes: Vec<&Route> = self.0.routes.iter().collect();
        while let Some(path) = routes.first().map(|route| route.path) {
            let same: Vec<_> = routes.extract_if(.., |route| route.path == path).collect();
            scope = scope.service(self.resource(&same));
        }
        let unknown = ApiError::not_found("no such route: api/openapi.json lists them");
        scope.default_service(web::to(move || ready(HttpResponse::NotFound().json(&unknown))))
    }

    /// The guarded service of routes that have the same path.
    fn resource(&self, routes: &[&Route]) -> Resource {
        let mut resource = web::resource(routes.first().map_or("", |route| route.path));
        for route in routes {
            let (state, rules) = (Arc::clone(&self.0), route.rules.clone());
            let guard = from_fn(move |request, next| {
                guard(Arc::clone(&state), rules.clone(), request, next)
            });
            resource = resource.route((route.handler)().method(route.method.clone()).wrap(guard));
        }
        let methods = routes.iter().map(|it| it.method.as_str()).collect::<Vec<_>>().join(", ");
        resource.default_service(web::to(move || {
            let error = ApiError::new(405, format!("this route takes only {methods}"));
            ready(HttpResponse::MethodNotAllowed().insert_header((ALLOW, &*methods)).json(error))
        }))
    }
}

/// The console's relative links need a slash after the prefix.
async fn add_slash(request: HttpRequest) -> HttpResponse {
    let last = request.path().rsplit('/').next().unwrap_or_default();
    HttpResponse::TemporaryRedirect().insert_header((LOCATION, format!("./{last}/"))).finish()
}

/// The root as Kafka Connect serves it, which tools use as a health check.
async fn version(state: web::Data<State>) -> HttpResponse {
    /// Tools such as kcctl enable their commands by the release of Kafka whose API is served.
    const CONNECT_API: &str = "4.4.0";
    HttpResponse::Ok().json(json!({
        "version": CONNECT_API,
        "commit": "",
        "kafka_cluster_id": state.node.cluster_id(),
        "ottla_version": env!("CARGO_PKG_VERSION"),
    }))
}
