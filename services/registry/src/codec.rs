//! Registered schemas as the keys and values of typed topics and streams.
//!
//! A [`Codec`] has no context, so each Rust type is bound to its registry for the whole process.
//! Registries that have the same schema under the same id, as in parallel tests, share a binding.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_client::{Codec, CodecError, Encode};
use ottla_schema::{Definition, Schema, SchemaId};
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{BAD_REQUEST, RegistryError, Result, fail};
use crate::registry::{Registry, framed};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

static BINDINGS: LazyLock<ArcSwap<BTreeMap<TypeId, Arc<Binding>>>> =
    LazyLock::new(ArcSwap::default);
/// Held while [`BINDINGS`] is replaced.
static BINDING: Mutex<()> = Mutex::new(());

struct Binding {
    /// Never empty.
    registries: Vec<Registry>,
    id: i32,
    schema: Arc<Schema>,
    /// The other schemas that records have named, if there is only one registry.
    writers: RwLock<BTreeMap<SchemaId, Arc<Schema>>>,
}

/// A key or value in the format of Confluent's serializers. It dereferences to `T`, which must
/// first be bound to a schema with [`Registry::bind`] or [`Registry::bind_id`].
///
/// Records of other versions are resolved to that schema. The first record of each blocks its
/// thread until the registry has answered, so that an outage never looks like a bad record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Registered<T>(pub T);

impl Registry {
    /// Registers a schema and makes it that of [`Registered<T>`]. Returns its id.
    ///
    /// # Errors
    /// As [`register`](Self::register) and [`bind_id`](Self::bind_id).
    pub async fn bind<T: 'static>(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<i32, RegistryError> {
        let id = self.register(subject, definition).await?;
        self.bind_id::<T>(id).await.map(|()| id)
    }

    /// Makes an existing schema that of [`Registered<T>`], which needs only the right to read.
    ///
    /// # Errors
    /// The schema does not exist, or `T` is bound to another schema or id. A binding lasts
    /// until its engine stops, and for any other registry until the process ends.
    pub async fn bind_id<T: 'static>(&self, id: i32) -> Result<(), RegistryError> {
        let schema = self.schema(id).await?;
        let _exclusive = BINDING.lock();
        let mut all = BTreeMap::clone(&BINDINGS.load());
        let mut registries = vec![self.clone()];
        if let Some(old) = all.get(&TypeId::of::<T>()) {
            for registry in old.registries.iter().filter(|it| !it.worker().is_closed()) {
                if old.id != id || old.schema.definition() != schema.definition() {
                    let text = "is already bound to another schema or id: wrap it in a new type";
                    return fail(BAD_REQUEST, format!("{} {text}", type_name::<T>()));
                }
                registries.extend((!registry.is_same(self)).then(|| registry.clone()));
            }
        }
        let new = Binding { registries, id, schema, writers: RwLock::default() };
        all.insert(TypeId::of::<T>(), Arc::new(new));
        BINDINGS.store(Arc::new(all));
        Ok(())
    }
}

impl Binding {
    fn with<T: 'static, R>(
        work: impl FnOnce(&Self) -> Result<R, CodecError>,
    ) -> Result<R, CodecError> {
        let unbound =
            || CodecError::fatal(format!("call Registry::bind::<{}> first", type_name::<T>()));
        work(BINDINGS.load().get(&TypeId::of::<T>()).ok_or_else(unbound)?)
    }

    /// The schema that a record names. The record may come from any of the registries, so all that
    /// have the id must agree.
    fn writer(&self, id: SchemaId) -> Result<Arc<Schema>, CodecError> {
        if let Some(known) = self.writers.read().get(&id) {
            return Ok(Arc::clone(known));
        }
        let mut found: Result<Arc<Schema>, _> =
            Err(CodecError::fatal("the schema registry has stopped"));
        for registry in &self.registries {
            found = match (found, fetch_schema(registry, id)) {
                (Err(_), Ok(schema)) => Ok(schema),
                (Ok(known), Ok(other)) if known.definition() != other.definition() => {
                    let cure = "use a type of its own for each registry";
                    let reason = format!("two registries have different schemas {id}: {cure}");
                    return Err(CodecError::fatal(reason));
                }
                (Err(_), Err(error)) if !registry.worker().is_closed() => {
                    Err(CodecError::new(error))
                }
                (found, _) => found,
            };
        }
        let schema = found?;
        if self.registries.len() == 1 {
            self.writers.write().insert(id, Arc::clone(&schema));
        }
        Ok(schema)
    }
}

fn fetch_schema(registry: &Registry, id: SchemaId) -> Result<Arc<Schema>> {
    let owned = registry.clone();
    block_on(registry.worker().run(move |_| async move {
        loop {
            match owned.schema(id).await {
                Err(error) if error.is_retriable() || error.status() == 401 => {
                    tracing::warn!(%id, %error, "decoding waits for the schema registry");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                result => return result,
            }
        }
    }))
}

/// Waits for a future that another thread completes. Unlike tokio's, it works inside a runtime.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Codec for Registered<T> {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), CodecError> {
        out.extend(serialize(&self.0)?);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Binding::with::<T, _>(|it| {
            let framed = framed(bytes, None).map_err(CodecError::new)?;
            let other = (framed.id != it.id.into()).then(|| it.writer(framed.id)).transpose()?;
            let writer = other.as_ref().unwrap_or(&it.schema);
            writer.deserialize(&framed, &it.schema).map(Self).map_err(CodecError::new)
        })
    }

    fn registered_schema_id() -> Option<i32> {
        BINDINGS.load().get(&TypeId::of::<T>()).map(|binding| binding.id)
    }
}

/// Writes a borrowed value. The orphan rule does not allow this for a bare `&T`.
impl<T: Serialize + 'static> Encode<Registered<T>> for Registered<&T> {
    fn encode_in<'a>(&'a self, buffer: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>, CodecError> {
        *buffer = serialize(self.0)?;
        Ok(Some(buffer))
    }
}

fn serialize<T: Serialize + 'static>(value: &T) -> Result<Vec<u8>, CodecError> {
    Binding::with::<T, _>(|it| it.schema.serialize(it.id, value).map_err(CodecError::new))
}

impl<T> Deref for Registered<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Registered<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}
