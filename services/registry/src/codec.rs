//! Registered schemas as the keys and values of typed topics and streams.
//!
//! A [`Codec`] has no context, so each Rust type is bound to its registry for the whole process.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use arc_swap::ArcSwap;
use ottla_client::{Codec, CodecError};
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
    registry: Registry,
    id: i32,
    schema: Arc<Schema>,
    /// The other schemas that records have named.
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
    /// The schema does not exist, or `T` is bound to another schema or registry. A binding lasts
    /// until its engine stops, and for any other registry until the process ends.
    pub async fn bind_id<T: 'static>(&self, id: i32) -> Result<(), RegistryError> {
        let schema = self.schema(id).await?;
        let new = Binding { registry: self.clone(), id, schema, writers: RwLock::default() };
        let _exclusive = BINDING.lock();
        let mut all = BTreeMap::clone(&BINDINGS.load());
        if let Some(old) = all.insert(TypeId::of::<T>(), Arc::new(new))
            && !old.registry.worker().is_closed()
            && (old.id != id || !old.registry.is_same(self))
        {
            let text = "is already bound to another schema or registry: wrap it in a new type";
            return fail(BAD_REQUEST, format!("{} {text}", type_name::<T>()));
        }
        BINDINGS.store(Arc::new(all));
        Ok(())
    }
}

impl Binding {
    fn with<T: 'static, R>(work: impl FnOnce(&Self) -> Result<R>) -> Result<R, CodecError> {
        let unbound =
            || CodecError::new(format!("call Registry::bind::<{}> first", type_name::<T>()));
        work(BINDINGS.load().get(&TypeId::of::<T>()).ok_or_else(unbound)?).map_err(CodecError::new)
    }

    fn writer(&self, id: SchemaId) -> Result<Arc<Schema>> {
        if let Some(known) = self.writers.read().get(&id) {
            return Ok(Arc::clone(known));
        }
        let registry = self.registry.clone();
        let schema = block_on(self.registry.worker().run(move |_| async move {
            loop {
                match registry.schema(id).await {
                    Err(error) if error.is_retriable() || error.status() == 401 => {
                        tracing::warn!(%id, %error, "decoding waits for the schema registry");
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                    result => return result,
                }
            }
        }))?;
        self.writers.write().insert(id, Arc::clone(&schema));
        Ok(schema)
    }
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
        out.extend(Binding::with::<T, _>(|it| Ok(it.schema.serialize(it.id, &self.0)?))?);
        Ok(())
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Binding::with::<T, _>(|it| {
            let framed = framed(bytes, None)?;
            let other = (framed.id != it.id.into()).then(|| it.writer(framed.id)).transpose()?;
            Ok(Self(other.as_ref().unwrap_or(&it.schema).deserialize(&framed, &it.schema)?))
        })
    }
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
