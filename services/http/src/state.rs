//! What all requests of one API share, and the limits on it.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{Client, ClientConfig};
use ottla_schema::MAX_PARSED_BYTES;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::error::{ApiError, ApiResult};
use crate::login::Logins;
use crate::node::{Identity, Node};
use crate::route::Route;
use crate::unsent::Unsent;

const MAX_SEARCHES: usize = 32;
const MAX_TAILS: usize = 64;
/// The most clients that are kept for further requests of the same user and address.
const MAX_CLIENTS: usize = 256;
const CLIENT_IDLE: Duration = Duration::from_secs(300);
/// How long a call to the cluster is retried. Kafka's minute is too long for a page.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// The settings of an API.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether requests that change something are rejected.
    pub read_only: bool,
    /// Whether records can be downloaded as a file.
    pub export: bool,
    /// The largest request body.
    pub max_body_bytes: usize,
    /// The names that `Host` may have besides addresses and names without a dot; `*` allows all.
    pub allowed_hosts: Vec<String>,
    /// The URL at which clients reach this server, without a slash at its end.
    pub advertised_url: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            export: true,
            max_body_bytes: 16 << 20,
            allowed_hosts: Vec::new(),
            advertised_url: None,
        }
    }
}

/// A bound on something that requests hold. Beyond it they fail at once, with status 429.
pub(crate) struct Limit {
    free: Arc<Semaphore>,
    most: usize,
    what: &'static str,
}

impl Limit {
    pub(crate) fn new(most: usize, what: &'static str) -> Self {
        Self { free: Arc::new(Semaphore::new(most)), most, what }
    }

    pub(crate) fn take(&self, count: usize) -> ApiResult<OwnedSemaphorePermit> {
        let Self { free, most, what } = self;
        let taken = Arc::clone(free).try_acquire_many_owned(count.try_into().unwrap_or(u32::MAX));
        taken.map_err(|_| {
            ApiError::new(429, format!("this node is at its limit of {most} {what}: retry later"))
        })
    }
}

pub(crate) struct State {
    pub(crate) node: Arc<dyn Node>,
    pub(crate) options: Options,
    pub(crate) routes: Vec<Route>,
    pub(crate) parts: Vec<Box<dyn Any + Send + Sync>>,
    pub(crate) logins: Logins,
    pub(crate) body_bytes: Limit,
    /// The estimated memory of what bodies have been parsed into.
    pub(crate) parsed_bytes: Limit,
    pub(crate) unsent: Unsent,
    pub(crate) searches: Limit,
    pub(crate) tails: Limit,
    /// The turns of work that runs beside the HTTP thread.
    pub(crate) workers: Arc<Semaphore>,
    /// Each client, and when it was last used.
    clients: Mutex<HashMap<Identity, (Client, Instant)>>,
}

impl State {
    pub(crate) fn new(node: Arc<dyn Node>, options: Options) -> Self {
        let budget = options.max_body_bytes.saturating_mul(2).max(128 << 20);
        let body_bytes = Limit::new(budget, "bytes in request bodies");
        let (routes, parts, logins, unsent, clients) = Default::default();
        let (searches, tails) =
            (Limit::new(MAX_SEARCHES, "searches"), Limit::new(MAX_TAILS, "tails"));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = Arc::new(Semaphore::new((cores / 2).max(2)));
        Self {
            node,
            options,
            routes,
            parts,
            logins,
            body_bytes,
            parsed_bytes: Limit::new(MAX_PARSED_BYTES, "bytes in parsed request bodies"),
            unsent,
            searches,
            tails,
            workers,
            clients,
        }
    }

    /// The client of `who`. Its actors run on the HTTP thread that first asked for it.
    pub(crate) fn client(&self, who: &Identity) -> Client {
        let (mut clients, now) = (self.clients.lock(), Instant::now());
        if let Some((client, used)) = clients.get_mut(who) {
            *used = now;
            return client.clone();
        }
        let is_full = clients.len() >= MAX_CLIENTS;
        let oldest = clients.values().map(|(_, used)| *used).min().filter(|_| is_full);
        clients.retain(|_, (_, used)| now - *used < CLIENT_IDLE && Some(*used) != oldest);
        let config = ClientConfig {
            auto_create_topics: false,
            api_timeout: API_TIMEOUT,
            ..self.node.client_config(who)
        };
        let client = Client::on_current_thread_with(config, |producer| {
            // The topic's `max.message.bytes` decides what is too large.
            producer.batching.max_request_size = self.options.max_body_bytes.max(16 << 20);
            producer.buffer_memory = 2 * producer.batching.max_request_size;
            producer.batching.max_block_ms = 15_000;
            producer.batching.delivery_timeout_ms = 30_000;
        });
        clients.insert(who.clone(), (client.clone(), now));
        client
    }
}
