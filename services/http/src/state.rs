//! What all requests of one API share, and the limits on it.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::machine::fetcher::DecompressionLimits;
use ottla_client::{Client, ClientConfig};
use ottla_inspect::records::KeyCache;
use ottla_runtime::fit_memory_limit;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::body::BODY_COPIES;
use crate::error::{ApiError, ApiResult};
use crate::login::Logins;
use crate::node::{Identity, Node};
use crate::oidc::OidcOptions;
use crate::route::Route;
use crate::unsent::Unsent;

const MEMORY_BYTES: usize = 512 << 20;
/// What a worker may hold outside the budgets, such as decoded texts.
const WORKER_BYTES: usize = 32 << 20;
/// The decompressed records that one search, tail or consumer instance keeps.
const READER_BYTES: usize = 16 << 20;
/// The largest decompressed batch, as for any consumer.
const BATCH_BYTES: usize = 1 << 30;
/// What is kept about where the keys of compacted topics lie.
const KEY_INDEX_BYTES: usize = 32 << 20;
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
    /// Single sign-on, if it is set up.
    pub oidc: Option<OidcOptions>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            read_only: false,
            export: true,
            max_body_bytes: 16 << 20,
            allowed_hosts: Vec::new(),
            advertised_url: None,
            oidc: None,
        }
    }
}

/// A bound on something that requests hold. Beyond it they fail at once, with status 429.
pub(crate) struct Limit {
    pub(crate) free: Arc<Semaphore>,
    pub(crate) most: usize,
    what: &'static str,
}

impl Limit {
    pub(crate) fn new(most: usize, what: &'static str) -> Self {
        Self { free: Arc::new(Semaphore::new(most)), most, what }
    }

    /// A limit on things that each have a consumer. It follows the memory limit.
    pub(crate) fn of_consumers(most: usize, what: &'static str) -> Self {
        const CONSUMER_BYTES: usize = 2 << 20;
        Self::new(fit_memory_limit(most * CONSUMER_BYTES, 8) / CONSUMER_BYTES, what)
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
    /// The estimated bytes that requests hold: bodies, what those are parsed into, and matches.
    pub(crate) memory: Limit,
    pub(crate) decompression: Arc<DecompressionLimits>,
    pub(crate) unsent: Unsent,
    pub(crate) keys: KeyCache,
    pub(crate) searches: Limit,
    pub(crate) tails: Limit,
    /// The turns of work that runs beside the HTTP thread.
    pub(crate) workers: Arc<Semaphore>,
    /// Each client, and when it was last used.
    clients: Mutex<HashMap<Identity, (Client, Instant)>>,
}

impl State {
    pub(crate) fn new(node: Arc<dyn Node>, options: Options) -> Self {
        let two_bodies = options.max_body_bytes.saturating_mul(2 * BODY_COPIES);
        let memory = fit_memory_limit(MEMORY_BYTES, 4).max(two_bodies);
        let logins = Logins::new(options.oidc.clone());
        let (routes, parts, unsent, clients) = Default::default();
        let (searches, tails) =
            (Limit::new(MAX_SEARCHES, "searches"), Limit::of_consumers(MAX_TAILS, "tails"));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = fit_memory_limit(cores / 2 * WORKER_BYTES, 8) / WORKER_BYTES;
        let workers = Arc::new(Semaphore::new(workers.max(2)));
        Self {
            node,
            options,
            routes,
            parts,
            logins,
            memory: Limit::new(memory, "bytes for HTTP requests"),
            decompression: Arc::new(DecompressionLimits {
                reader_bytes: fit_memory_limit(READER_BYTES, 256),
                record_bytes: fit_memory_limit(BATCH_BYTES, 32),
                batch_bytes: fit_memory_limit(BATCH_BYTES, 8),
                turn: Mutex::new(()),
            }),
            unsent,
            keys: KeyCache::new(fit_memory_limit(KEY_INDEX_BYTES, 64)),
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
