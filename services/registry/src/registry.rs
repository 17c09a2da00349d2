//! The handle to an embedded or a remote registry.

use std::fmt;
use std::sync::Arc;

use ottla_client::Client;
use ottla_schema::{Definition, Framed, JsonStyle, Origin, Schema, SchemaId};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Rights;
use crate::api::{self, Call};
use crate::error::{INVALID_VALUE, RegistryError, Result, UNREACHABLE, error, invalid_schema};
use crate::imports::Imports;
use crate::remote::{self, Remote};
use crate::state::State;
use crate::store::Store;
use crate::worker::Worker;

/// A handle to a schema registry. Clones share a cache and one thread, which starts at first use.
///
/// Every call fails if the registry is unavailable or the caller lacks the right.
#[derive(Clone)]
pub struct Registry {
    backend: Arc<Backend>,
    rights: Option<Arc<dyn Rights>>,
}

enum Backend {
    Store(Store),
    Remote(Remote),
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SubjectVersion {
    /// The subject.
    pub subject: String,
    /// The version number, from 1.
    pub version: i32,
    /// The schema's id, which records carry.
    pub id: i32,
    /// The schema.
    #[serde(flatten)]
    pub definition: Definition,
}

impl Registry {
    fn new(backend: Backend) -> Self {
        Self { backend: Arc::new(backend), rights: None }
    }

    /// A node's own registry, which takes over an existing `_schemas` when it first reads it.
    #[doc(hidden)]
    #[must_use]
    pub fn embedded(client: &Client) -> Self {
        Self::new(Backend::Store(Store::new(client, true)))
    }

    /// Reads and writes the topic `_schemas` through `client`, without HTTP. This needs rights on
    /// that topic instead of the subjects' topics. Only Ottla's brokers accept its writes.
    #[must_use]
    pub fn from_client(client: &Client) -> Self {
        // A client of its own keeps decoding while the consumers of `client` finish.
        Self::new(Backend::Store(Store::new(&Client::from_config(client.config().clone()), false)))
    }

    /// Uses the REST API at one of these comma-separated URLs, which may hold `user:password@`.
    ///
    /// # Errors
    /// A URL is invalid. Nothing is sent before the first call.
    pub fn remote(url: &str) -> Result<Self, RegistryError> {
        Self::from_properties([(remote::URL, url)])
    }

    /// Like [`remote`](Self::remote), from the properties `schema.registry.url`,
    /// `schema.registry.ssl.*`, `basic.auth.user.info` and `bearer.auth.token`.
    /// Without TLS properties of its own, it uses `ssl.truststore.*`. Others are ignored.
    ///
    /// # Errors
    /// The URL is missing or invalid, or a key store cannot be read.
    pub fn from_properties<'a>(
        properties: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, RegistryError> {
        Ok(Self::new(Backend::Remote(Remote::new(&properties.into_iter().collect())?)))
    }

    /// A handle whose calls need `rights`. A remote registry checks its own login instead.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rights(&self, rights: Arc<dyn Rights>) -> Self {
        Self { backend: Arc::clone(&self.backend), rights: Some(rights) }
    }

    /// Whether a schema that [`Self::schema`] has not found is only hidden by this handle's rights.
    #[doc(hidden)]
    pub async fn hides(&self, id: SchemaId) -> Result<bool, RegistryError> {
        if self.rights.is_none() {
            return Ok(false);
        }
        let unrestricted = Self { rights: None, ..self.clone() };
        match unrestricted.schema(id).await {
            Err(error) if error.is_not_found() => Ok(false),
            result => result.map(|_| true),
        }
    }

    pub(crate) fn store(&self) -> Option<&Store> {
        if let Backend::Store(store) = &*self.backend { Some(store) } else { None }
    }

    pub(crate) fn worker(&self) -> &Worker {
        match &*self.backend {
            Backend::Store(store) => &store.worker,
            Backend::Remote(remote) => &remote.worker,
        }
    }

    /// Whether both handles are known to reach the same ids.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (&*self.backend, &*other.backend) {
            (Backend::Remote(one), Backend::Remote(other)) => {
                one.servers[0].url == other.servers[0].url
            }
            _ => Arc::ptr_eq(&self.backend, &other.backend),
        }
    }

    /// Checks the right that a call needs whatever its body is.
    #[doc(hidden)]
    pub async fn authorize(&self, call: &Call) -> Result<()> {
        match self.store() {
            Some(store) => store.authorize(call, self.rights.as_deref()).await,
            None => Ok(()),
        }
    }

    /// Makes any call of the REST API.
    #[doc(hidden)]
    pub async fn call(&self, call: Call) -> Result<Value> {
        match &*self.backend {
            Backend::Store(store) => store.call(call, self.rights.clone()).await,
            Backend::Remote(remote) => remote.call(call).await,
        }
    }

    async fn get<T: DeserializeOwned>(&self, call: Call) -> Result<T> {
        typed(self.call(call).await?)
    }

    /// Returns a schema, parsed with its references. Only the first call for an id waits.
    ///
    /// # Errors
    /// The schema does not exist, or cannot be parsed.
    pub async fn schema(&self, id: impl Into<SchemaId>) -> Result<Arc<Schema>, RegistryError> {
        let id = id.into();
        let call = match id {
            SchemaId::Id(_) => api::BY_ID.call().with("id", id),
            SchemaId::Guid(_) => api::BY_GUID.call().with("guid", id),
        };
        let read =
            |state: &State| state.parsed(call.context(state, self.rights.as_deref())?.by_id()?);
        let cache = match &*self.backend {
            Backend::Store(store) => return store.find(read).await,
            Backend::Remote(remote) => &remote.schemas,
        };
        if let Some(schema) = cache.read().get(&id) {
            return Ok(Arc::clone(schema));
        }
        let mut schema = self.parse(self.get(call.clone()).await?).await?;
        if schema.has_ambiguous_indexes() {
            // Only the descriptor tells how the registry counts nested messages.
            match self.get(call.with("format", "serialized")).await {
                Ok(descriptor) => schema = self.parse(descriptor).await?,
                Err(error) if error.is_retriable() && error.status() != 501 => return Err(error),
                Err(_unsupported) => {}
            }
        }
        let schema = Arc::new(schema);
        Ok(Arc::clone(cache.write().entry(id).or_insert(schema)))
    }

    async fn parse(&self, definition: Definition) -> Result<Schema> {
        let mut imports = Imports::of("", &definition);
        while let Some(it) = imports.missing() {
            let call =
                api::VERSION.of(&it.subject).with("version", it.version).with("deleted", true);
            imports.add(it, &self.get(call).await?)?;
        }
        Schema::parse_as(definition, &imports.found, Origin::Stored).map_err(invalid_schema)
    }

    /// Returns a version of a subject, or with `None` the latest.
    ///
    /// # Errors
    /// The subject or the version does not exist.
    pub async fn version(
        &self,
        subject: &str,
        version: Option<i32>,
    ) -> Result<SubjectVersion, RegistryError> {
        let version = version.map_or("latest".to_owned(), |it| it.to_string());
        self.get(api::VERSION.of(subject).with("version", version)).await
    }

    /// Adds a schema to a subject, unless it is there already, and returns its id.
    ///
    /// # Errors
    /// The schema is invalid or incompatible, or the subject is read-only.
    pub async fn register(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<i32, RegistryError> {
        let response = self.call(api::REGISTER.of(subject).body(json!(definition))).await?;
        typed(response["id"].clone())
    }

    /// Returns the version of a subject that has this schema.
    ///
    /// # Errors
    /// There is none.
    pub async fn lookup(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<SubjectVersion, RegistryError> {
        self.get(api::LOOKUP.of(subject).body(json!(definition))).await
    }

    /// Lists the subjects that the caller may see.
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        self.get(api::SUBJECTS.call()).await
    }

    /// Lists the version numbers of a subject.
    ///
    /// # Errors
    /// The subject does not exist.
    pub async fn versions(&self, subject: &str) -> Result<Vec<i32>, RegistryError> {
        self.get(api::VERSIONS.of(subject)).await
    }

    /// Converts a key or value to JSON. `header` is the record's [`Part::header`], if it has one.
    ///
    /// # Errors
    /// The bytes name no known schema, or do not match it.
    ///
    /// [`Part::header`]: crate::Part::header
    pub async fn decode(
        &self,
        bytes: &[u8],
        header: Option<&[u8]>,
        style: JsonStyle,
    ) -> Result<String, RegistryError> {
        let framed = framed(bytes, header)?;
        Ok(self.schema(framed.id).await?.decode(&framed, style)?)
    }

    /// Converts JSON to a key or value with the schema `id`.
    ///
    /// # Errors
    /// The schema does not exist, or the value does not match it.
    pub async fn encode(
        &self,
        id: i32,
        value: &Value,
        style: JsonStyle,
    ) -> Result<Vec<u8>, RegistryError> {
        Ok(self.schema(id).await?.encode(id, value, style, None)?)
    }
}

pub(crate) fn framed<'a>(bytes: &'a [u8], header: Option<&'a [u8]>) -> Result<Framed<'a>> {
    let text = "it has no schema id: write it with a schema registry serializer";
    Framed::parse(bytes, header).ok_or_else(|| error(INVALID_VALUE, text))
}

pub(crate) fn typed<T: DeserializeOwned>(response: Value) -> Result<T> {
    serde_json::from_value(response).map_err(|cause| {
        error(UNREACHABLE, format!("unexpected response of the registry: {cause}"))
    })
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match &*self.backend {
            Backend::Store(_) => "_schemas",
            Backend::Remote(remote) => &remote.servers[0].url,
        };
        f.debug_tuple("Registry").field(&source).finish()
    }
}
