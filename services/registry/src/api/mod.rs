//! Confluent's REST API as pure functions, which turn the state and a call into a response and the
//! records to append. One table describes the endpoints to the server and to the client.

mod context;
mod deletes;
mod indexes;
mod reads;
mod register;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub(crate) use context::Context;
pub use context::{Arguments, Need};
use serde_json::{Value, json};
pub(crate) use settings::other_setting;

use crate::Operation::{AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
use crate::Rights;
use crate::error::{Result, TOO_LARGE, fail, unsupported};
use crate::record::{MAX_VALUE_MEMORY, Record};
use crate::state::State;

/// The parameter with which the server marks the call of a Java client.
pub const FROM_JAVA: &str = "ottla.java";
/// The same for a Go client.
pub const FROM_GO: &str = "ottla.go";
/// The same for Confluent's JavaScript client.
pub const FROM_JAVASCRIPT: &str = "ottla.javascript";
/// The same for KafkaJS.
pub const FROM_KAFKAJS: &str = "ottla.kafkajs";
/// The parameter with which a read-only server marks its calls.
pub const ON_READ_ONLY_NODE: &str = "ottla.read.only";
/// The field of an import that holds the source's descriptor of a `.proto` text.
pub(crate) const DESCRIPTOR: &str = "ottla.descriptor";

/// Confluent's query parameters for tags, rules and associations.
const UNSUPPORTED_PARAMETERS: [&str; 5] =
    ["findTags", "ruleType", "resourceType", "associationType", "lifecycle"];

/// What an endpoint does, which decides where it runs and how current the state must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Its answer never changes, so only a miss needs the current state.
    Fixed,
    /// Reads the current state.
    Query,
    /// Also parses the caller's schema, which may take long, and may assign an id to its Protobuf
    /// message indexes.
    Check,
    /// May also append records.
    Change,
}

/// One route of the REST API.
#[derive(Debug)]
pub struct Endpoint {
    /// The HTTP method.
    pub method: &'static str,
    /// The path, with parameters in braces.
    pub path: &'static str,
    /// One line for the API's description.
    pub summary: &'static str,
    /// What it does.
    pub kind: Kind,
    /// The right that it needs.
    pub need: Need,
    run: fn(&mut Context<'_>) -> Result<Value>,
}

macro_rules! endpoints {
    ($($name:ident: $method:ident $path:literal, $kind:ident, $need:expr, $run:expr,
        $summary:literal;)*) => {
        $(#[doc = $summary]
        pub static $name: Endpoint = Endpoint {
            method: stringify!($method),
            path: $path,
            summary: $summary,
            kind: Kind::$kind,
            need: { use Need::*; $need },
            run: $run,
        };)*

        /// Every endpoint.
        pub static ENDPOINTS: &[&Endpoint] = &[$(&$name),*];
    };
}

endpoints! {
    BY_ID: GET "/schemas/ids/{id}", Fixed, Schema, reads::by_id,
        "Returns the schema with an id";
    BY_GUID: GET "/schemas/guids/{guid}", Fixed, Schema, reads::by_id,
        "Returns the schema with a GUID";
    TEXT_BY_ID: GET "/schemas/ids/{id}/schema", Fixed, Schema, |it| text(reads::by_id(it)),
        "Returns only the text of a schema";
    VERSIONS_OF_ID: GET "/schemas/ids/{id}/versions", Query, Schema, reads::versions_of_id,
        "Lists the versions that have a schema";
    SUBJECTS_OF_ID: GET "/schemas/ids/{id}/subjects", Query, Schema, reads::subjects_of_id,
        "Lists the subjects that have a schema";
    TYPES: GET "/schemas/types", Fixed, Filter, |_| Ok(json!(["AVRO", "JSON", "PROTOBUF"])),
        "Lists the schema formats";
    SCHEMAS: GET "/schemas", Query, Filter, reads::schemas,
        "Lists versions with their schemas";
    CONTEXTS: GET "/contexts", Query, Filter, reads::contexts,
        "Lists the contexts";
    SUBJECTS: GET "/subjects", Query, Filter, reads::subjects,
        "Lists the subjects";
    VERSIONS: GET "/subjects/{subject}/versions", Query, Subject(Describe), reads::versions,
        "Lists the versions of a subject";
    VERSION: GET "/subjects/{subject}/versions/{version}", Query, Schema, reads::version,
        "Returns a version, or the latest";
    VERSION_TEXT: GET "/subjects/{subject}/versions/{version}/schema", Query, Schema,
        |it| text(reads::version(it)), "Returns only the text of a version";
    REFERENCED_BY: GET "/subjects/{subject}/versions/{version}/referencedby", Query,
        Subject(Describe), reads::referenced_by, "Lists the ids of the schemas that use a version";
    LOOKUP: POST "/subjects/{subject}", Check, Referrer(Read), register::lookup,
        "Finds the version that has a schema";
    REGISTER: POST "/subjects/{subject}/versions", Change, Referrer(Write), register::register,
        "Registers a schema";
    DELETE_SUBJECT: DELETE "/subjects/{subject}", Change, Subject(Delete), deletes::subject,
        "Deletes a subject";
    DELETE_VERSION: DELETE "/subjects/{subject}/versions/{version}", Change, Subject(Delete),
        deletes::version, "Deletes a version";
    TEST: POST "/compatibility/subjects/{subject}/versions", Check, Subject(Read), register::test,
        "Tests whether a subject would accept a schema";
    TEST_VERSION: POST "/compatibility/subjects/{subject}/versions/{version}", Check,
        Subject(Read), register::test, "Tests a schema against one version";
    GLOBAL_LEVEL: GET "/config", Query, Cluster(DescribeConfigs), settings::level,
        "Returns the default compatibility level";
    SET_GLOBAL_LEVEL: PUT "/config", Change, Cluster(AlterConfigs), settings::set_level,
        "Sets the default compatibility level";
    RESET_GLOBAL_LEVEL: DELETE "/config", Change, Cluster(AlterConfigs), settings::reset_level,
        "Resets the default compatibility level";
    LEVEL: GET "/config/{subject}", Query, Subject(DescribeConfigs), settings::level,
        "Returns a subject's compatibility level";
    SET_LEVEL: PUT "/config/{subject}", Change, Subject(AlterConfigs), settings::set_level,
        "Sets a subject's compatibility level";
    RESET_LEVEL: DELETE "/config/{subject}", Change, Subject(AlterConfigs), settings::reset_level,
        "Resets a subject's compatibility level";
    GLOBAL_MODE: GET "/mode", Query, Cluster(DescribeConfigs), settings::mode,
        "Returns the default mode";
    SET_GLOBAL_MODE: PUT "/mode", Change, Cluster(AlterConfigs), settings::set_mode,
        "Sets the default mode";
    RESET_GLOBAL_MODE: DELETE "/mode", Change, Cluster(AlterConfigs), settings::reset_mode,
        "Resets the default mode";
    MODE: GET "/mode/{subject}", Query, Subject(DescribeConfigs), settings::mode,
        "Returns a subject's mode";
    SET_MODE: PUT "/mode/{subject}", Change, Subject(AlterConfigs), settings::set_mode,
        "Sets a subject's mode";
    RESET_MODE: DELETE "/mode/{subject}", Change, Subject(AlterConfigs), settings::reset_mode,
        "Resets a subject's mode";
}

fn text(version: Result<Value>) -> Result<Value> {
    Ok(version?["schema"].take())
}

/// A request to an endpoint.
#[derive(Clone, Debug)]
pub struct Call {
    /// The endpoint.
    pub endpoint: &'static Endpoint,
    /// Its input.
    pub arguments: Arguments,
}

impl Endpoint {
    /// Starts a call without arguments.
    #[must_use]
    pub fn call(&'static self) -> Call {
        let arguments = Arguments { parameters: BTreeMap::new(), body: Value::Null };
        Call { endpoint: self, arguments }
    }

    /// Starts a call for a subject.
    #[must_use]
    pub fn of(&'static self, subject: &str) -> Call {
        self.call().with("subject", subject)
    }
}

impl Call {
    /// Sets a parameter of the path or the query.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.arguments.parameters.insert(name.to_owned(), value.to_string());
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: Value) -> Self {
        self.arguments.body = body;
        self
    }

    /// Whether a serializer needs this call to go on with a schema that is registered already.
    pub(crate) fn is_for_serializers(&self) -> bool {
        [&LOOKUP, &REGISTER, &VERSION].into_iter().any(|it| std::ptr::eq(it, self.endpoint))
    }

    /// Whether only the state can tell if the caller has the right.
    pub(crate) fn needs_referrer(&self, rights: Option<&dyn Rights>) -> bool {
        let Need::Referrer(operation) = self.endpoint.need else { return false };
        let empty = State::default();
        let context = Context::new(&empty, &self.arguments, Need::Filter, rights);
        context.is_ok_and(|it| !it.may(operation, it.subject))
    }

    pub(crate) fn context<'a>(
        &'a self,
        state: &'a State,
        rights: Option<&'a dyn Rights>,
    ) -> Result<Context<'a>> {
        Context::new(state, &self.arguments, self.endpoint.need, rights)
    }

    /// Returns the response, which holds once the records are appended at the state's position.
    pub(crate) fn decide(
        &self,
        state: &State,
        rights: Option<&dyn Rights>,
    ) -> Result<(Value, Vec<Record>)> {
        let mut context = self.context(state, rights)?;
        let is_given = |name: &&str| context.parameter(name).is_some_and(|it| !it.is_empty());
        if let Some(name) = UNSUPPORTED_PARAMETERS.into_iter().find(is_given) {
            return unsupported(name);
        }
        let response = (self.endpoint.run)(&mut context)?;
        let mut values = context.records.iter().filter_map(|it| it.value.as_deref());
        if values.any(|it| ottla_schema::json_memory(it.as_bytes()) > MAX_VALUE_MEMORY) {
            return fail(TOO_LARGE, "the metadata and the rules have too many elements");
        }
        Ok((response, context.records))
    }
}
