//! One row of the route table: a method and a path, who may call it, and its description.

use std::fmt;
use std::sync::Arc;

use actix_web::http::Method;
use actix_web::{FromRequest, Handler, Responder, web};
use ottla_metadata::acl::Operation;
use serde::de::DeserializeOwned;
use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::{Array, Ref, RefOr, Schema};
use utoipa::{IntoParams, ToSchema};

use crate::ApiResult;
use crate::malformed::check_parameter;

/// Who may call a route. All but `Public` need a login, if the node has logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Anybody: the response says nothing about the cluster's contents.
    Public,
    /// Whoever has this right on the cluster.
    Cluster(Operation),
    /// Whoever has this right on the path's `{topic}`.
    Topic(Operation),
    /// Whoever has this right on the path's `{group}`.
    Group(Operation),
    /// The handler or the broker checks the right that the text names.
    Checked(&'static str),
    /// Any user: the response has only the items with the right that the text names.
    Filtered(&'static str),
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Public => f.write_str("Needs no login."),
            Self::Cluster(operation) => write!(f, "Needs {operation} on the cluster."),
            Self::Topic(operation) => write!(f, "Needs {operation} on the topic."),
            Self::Group(operation) => write!(f, "Needs {operation} on the group."),
            Self::Checked(right) => write!(f, "Needs {right}."),
            Self::Filtered(right) => write!(f, "Shows only what the caller may see: {right}."),
        }
    }
}

/// The named schemas of an OpenAPI description.
pub(crate) type Components = Vec<(String, RefOr<Schema>)>;
/// Returns a type's schema, after adding the components that it refers to.
pub(crate) type Describe = fn(&mut Components) -> RefOr<Schema>;

pub(crate) fn describe<T: ToSchema>(components: &mut Components) -> RefOr<Schema> {
    T::schemas(components);
    // The name of a generic type lacks its arguments, so it cannot be referred to.
    if std::any::type_name::<T>().contains('<') {
        return T::schema();
    }
    components.push((T::name().into_owned(), T::schema()));
    Ref::from_schema_name(T::name()).into()
}

/// What the guard applies to a route's requests.
#[derive(Clone)]
pub(crate) struct Rules {
    /// The only query parameters that are accepted, if the route is strict.
    pub(crate) parameters: Option<Arc<[String]>>,
    /// The checks that each `name=value` of the query must pass.
    pub(crate) value_checks: Vec<fn(&str) -> ApiResult<()>>,
    pub(crate) access: Access,
    /// Whether the route works in read-only mode.
    pub(crate) is_safe: bool,
    /// Whether a successful request is logged.
    pub(crate) is_audited: bool,
    pub(crate) media_type: Option<&'static str>,
}

/// An endpoint.
#[derive(Clone)]
#[must_use]
pub struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) rules: Rules,
    pub(crate) handler: Arc<dyn Fn() -> actix_web::Route + Send + Sync>,
    pub(crate) queries: Vec<fn() -> Vec<Parameter>>,
    pub(crate) body: Option<Describe>,
    pub(crate) returns: Option<Describe>,
    pub(crate) example: Option<&'static str>,
}

macro_rules! constructors {
    ($($name:ident $method:ident),*) => {$(
        #[doc = concat!("A route for `", stringify!($method), "`.")]
        pub fn $name<F, A>(path: &'static str, access: Access, summary: &'static str, to: F) -> Self
        where
            F: Handler<A, Output: Responder + 'static> + Send + Sync,
            A: FromRequest + 'static,
        {
            let handler = Arc::new(move || web::to(to.clone()));
            Self::new(Method::$method, path, access, summary, handler)
        }
    )*};
}

impl Route {
    constructors!(get GET, post POST, put PUT, patch PATCH, delete DELETE);

    fn new(
        method: Method,
        path: &'static str,
        access: Access,
        summary: &'static str,
        handler: Arc<dyn Fn() -> actix_web::Route + Send + Sync>,
    ) -> Self {
        let is_safe = method == Method::GET;
        let rules = Rules {
            parameters: None,
            value_checks: Vec::new(),
            access,
            is_safe,
            is_audited: !is_safe,
            media_type: None,
        };
        let (queries, body, returns, example) = Default::default();
        Self { method, path, summary, rules, handler, queries, body, returns, example }
    }

    /// Adds query parameters to the description, and has their values checked.
    pub fn query<Q: IntoParams + DeserializeOwned>(mut self) -> Self {
        self.rules.value_checks.push(check_parameter::<Q>);
        self.queries.push(|| Q::into_params(|| Some(ParameterIn::Query)));
        self
    }

    /// Rejects query parameters other than those described so far.
    pub(crate) fn strict(mut self) -> Self {
        let described = self.queries.iter().flat_map(|query| query());
        self.rules.parameters = Some(described.map(|parameter| parameter.name).collect());
        self
    }

    /// Describes the request's body.
    pub fn body<B: ToSchema>(self) -> Self {
        Self { body: Some(describe::<B>), ..self }
    }

    /// Describes the response's body.
    pub fn returns<R: ToSchema>(self) -> Self {
        Self { returns: Some(describe::<R>), ..self }
    }

    /// Describes the response's body as an array.
    pub fn returns_list<R: ToSchema>(self) -> Self {
        Self { returns: Some(|all| Array::new(describe::<R>(all)).into()), ..self }
    }

    /// Gives a valid request body, which the test of all routes sends too.
    pub fn example(self, json: &'static str) -> Self {
        Self { example: Some(json), ..self }
    }

    /// States that the route changes nothing, so that it works in read-only mode.
    pub fn safe(mut self) -> Self {
        self.rules.is_safe = true;
        self.unaudited()
    }

    /// Keeps the route's requests out of the log: they are ordinary traffic, or log themselves.
    pub fn unaudited(mut self) -> Self {
        self.rules.is_audited = false;
        self
    }

    /// Replaces `application/json` as the type of the responses.
    pub fn media_type(mut self, media_type: &'static str) -> Self {
        self.rules.media_type = Some(media_type);
        self
    }
}
