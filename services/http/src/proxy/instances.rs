//! The consumer instances of one node. Each belongs to the user who created it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::{FromRequest, HttpRequest, rt, web};
use futures_util::future::LocalBoxFuture;
use ottla_client::{Consumer, ConsumerConfig};
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit};
use tokio::time::{Instant, sleep};

use super::format::Embedded;
use crate::state::Limit;
use crate::{ApiError, ApiResult, Caller};

const MAX_INSTANCES: usize = 256;
const IDLE: Duration = Duration::from_secs(300);

/// The owner, the group and the name.
type Key = [String; 3];
type Table = parking_lot::Mutex<BTreeMap<Key, Arc<Mutex<Instance>>>>;

pub(crate) struct Instances {
    table: Arc<Table>,
    limit: Limit,
}

pub(super) struct Instance {
    /// `None` once the instance is deleted.
    consumer: Option<Consumer>,
    pub(super) format: Embedded,
    /// Whether it has subscribed, and not polled since.
    pub(super) is_joining: bool,
    used: Instant,
    key: Key,
    table: Weak<Table>,
    expiry: rt::task::JoinHandle<()>,
    _permit: OwnedSemaphorePermit,
}

impl Default for Instances {
    fn default() -> Self {
        Self {
            table: Arc::default(),
            limit: Limit::of_consumers(MAX_INSTANCES, "consumer instances"),
        }
    }
}

/// An instance reads with its creator's groups, so it is not for a later login with other groups.
fn key(caller: &Caller, group: &str, name: &str) -> Key {
    [caller.principal().encode(), group.to_owned(), name.to_owned()]
}

fn not_found() -> ApiError {
    let why = "it expires after five idle minutes, and lives only on the node in its base_uri";
    ApiError::new(40403, format!("consumer instance not found: {why}"))
}

impl Instances {
    pub(super) fn create(
        &self,
        caller: &Caller,
        group: &str,
        name: &str,
        format: Embedded,
        config: ConsumerConfig,
    ) -> ApiResult<()> {
        let (mut table, key) = (self.table.lock(), key(caller, group, name));
        if table.contains_key(&key) {
            return Err(ApiError::new(40902, "a consumer instance with this name exists"));
        }
        let permit = self.limit.take(1)?;
        let consumer = Consumer::start(config)?;
        consumer.limit_decompression(Arc::clone(&caller.state.decompression));
        let instance = Arc::new_cyclic(|instance| {
            Mutex::new(Instance {
                consumer: Some(consumer),
                format,
                is_joining: false,
                used: Instant::now(),
                key: key.clone(),
                table: Arc::downgrade(&self.table),
                expiry: rt::spawn(expire(Weak::clone(instance))),
                _permit: permit,
            })
        });
        table.insert(key, instance);
        Ok(())
    }
}

async fn expire(instance: Weak<Mutex<Instance>>) {
    let mut left = IDLE;
    loop {
        sleep(left).await;
        let Some(instance) = instance.upgrade() else { return };
        let mut instance = instance.lock().await;
        left = IDLE.saturating_sub(instance.used.elapsed());
        if left.is_zero() {
            // Closing would commit the last records, which the client may never have processed.
            return drop(instance.remove());
        }
    }
}

impl Instance {
    pub(super) fn consumer(&self) -> ApiResult<&Consumer> {
        self.consumer.as_ref().ok_or_else(not_found)
    }

    /// Frees the instance's name, and returns its consumer.
    pub(super) fn remove(&mut self) -> ApiResult<Consumer> {
        let consumer = self.consumer.take().ok_or_else(not_found)?;
        if let Some(table) = self.table.upgrade() {
            table.lock().remove(&self.key);
        }
        self.expiry.abort();
        Ok(consumer)
    }
}

/// The instance that the path names. Its requests take turns.
pub(super) struct Locked(pub(super) OwnedMutexGuard<Instance>);

impl FromRequest for Locked {
    type Error = actix_web::Error;
    type Future = LocalBoxFuture<'static, actix_web::Result<Self>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let parts = <(Caller, web::Path<(String, String)>)>::extract(request);
        Box::pin(async move {
            let (caller, path) = parts.await?;
            let key = key(&caller, &path.0, &path.1);
            let found = caller.part::<Instances>()?.table.lock().get(&key).cloned();
            let mut instance = found.ok_or_else(not_found)?.lock_owned().await;
            instance.used = Instant::now();
            Ok(Self(instance))
        })
    }
}
