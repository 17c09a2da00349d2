//! The public keys of an identity provider (JWKS). They are loaded before the node starts, and then
//! kept current by an actor, so that a login never waits for the provider.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_client::HttpEndpoint;
use ottla_runtime::{
    Child, ExitNotice, LastResort, Supervisor, blocking, monotonic_ms, run_interval, sleep,
};
use ottla_sasl::{ConfigError, KeySet, KeySource};

/// How often the actor checks whether a refresh is due.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest time between two refreshes that unknown keys or a failure cause. Anybody can send a
/// token with an unknown key.
const MIN_INTERVAL_MS: u64 = 5_000;

const NO_KEY: &str = "the key set has no signing key of a supported type";

/// The keys of one listener.
pub(super) struct Keys {
    loader: Loader,
    current: ArcSwap<KeySet>,
    is_refresh_wanted: AtomicBool,
}

struct Loader {
    source: KeySource,
    /// `None` if the keys are in a file.
    endpoint: Option<HttpEndpoint>,
}

impl Loader {
    async fn load(&self) -> Result<KeySet, String> {
        let json = if let Some(endpoint) = &self.endpoint {
            endpoint.get().await?
        } else {
            let path = self.source.path.clone().unwrap_or_default();
            let read = blocking(move || ottla_config::read_text(path.as_ref())).await;
            read.map_err(|error| error.to_string())?
                .map_err(|error| error.to_string())?
                .into_bytes()
        };
        Ok(KeySet::parse(&json)?)
    }
}

impl Keys {
    /// Loads the keys, and retries as the settings say if they come from a server.
    pub(super) async fn load(source: KeySource) -> Result<Self, ConfigError> {
        let endpoint = source.path.is_none().then(|| {
            let endpoint = HttpEndpoint::of_document(&source.key, &source.url, &source.tls);
            endpoint.map_err(|error| ConfigError { key: error.key, reason: error.reason })
        });
        let deadline_ms = monotonic_ms().saturating_add(source.max_backoff_ms);
        let mut backoff_ms = source.backoff_ms.max(1);
        let loader = Loader { source, endpoint: endpoint.transpose()? };
        let keys = loop {
            let why = match loader.load().await {
                Ok(keys) if keys.is_empty() => NO_KEY.to_owned(),
                Ok(keys) => break keys,
                Err(why) => why,
            };
            if loader.endpoint.is_none() || monotonic_ms().saturating_add(backoff_ms) > deadline_ms
            {
                let reason = format!(
                    "cannot load the identity provider's keys from {}: {why}",
                    loader.source.url
                );
                return Err(ConfigError { key: loader.source.key, reason });
            }
            sleep(Duration::from_millis(backoff_ms)).await;
            backoff_ms = backoff_ms.saturating_mul(2);
        };
        Ok(Self { loader, current: ArcSwap::from_pointee(keys), is_refresh_wanted: false.into() })
    }

    pub(super) fn current(&self) -> Arc<KeySet> {
        self.current.load_full()
    }

    pub(super) fn request_refresh(&self) {
        self.is_refresh_wanted.store(true, Ordering::Relaxed);
    }

    async fn refresh(&self) {
        match self.loader.load().await {
            Ok(keys) => {
                // A provider revokes its last key by publishing an empty set.
                if keys.is_empty() && !self.current.load().is_empty() {
                    tracing::warn!(url = self.loader.source.url, "{NO_KEY}: rejecting all tokens");
                }
                self.current.store(Arc::new(keys));
            }
            Err(reason) => {
                let url = &self.loader.source.url;
                tracing::warn!(url, reason, "cannot refresh the OAuth keys; keeping the old ones");
                self.request_refresh();
            }
        }
    }
}

/// The actor that loads the keys of one listener again: periodically, after a token with an unknown
/// key, and after a failed attempt. It runs on core 0, takes no messages and never blocks.
struct KeyRefresher {
    keys: Arc<Keys>,
    /// When the next periodic refresh is due.
    due_ms: u64,
    /// When a requested refresh may run.
    earliest_ms: u64,
    _exit_notice: ExitNotice,
}

pub(super) fn start_refresh(supervisor: &Supervisor, listener: &str, keys: &Arc<Keys>) {
    let (name, keys) = (format!("key refresher {listener}"), Arc::clone(keys));
    supervisor.start(Child::new(name, 0, LastResort::KeepTrying, move |_, exit_notice| {
        let due_ms = monotonic_ms().saturating_add(keys.loader.source.refresh_ms);
        KeyRefresher { keys: Arc::clone(&keys), due_ms, earliest_ms: 0, _exit_notice: exit_notice }
    }));
}

impl Actor for KeyRefresher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        run_interval(ctx, CHECK_INTERVAL, |actor, ctx| {
            let (now_ms, keys) = (monotonic_ms(), Arc::clone(&actor.keys));
            let is_wanted = keys.is_refresh_wanted.load(Ordering::Relaxed);
            let next_ms =
                if is_wanted { actor.due_ms.min(actor.earliest_ms) } else { actor.due_ms };
            if now_ms < next_ms {
                return;
            }
            keys.is_refresh_wanted.store(false, Ordering::Relaxed);
            actor.due_ms = now_ms.saturating_add(keys.loader.source.refresh_ms);
            actor.earliest_ms = now_ms + MIN_INTERVAL_MS;
            // `wait` also suspends the timer, so refreshes do not overlap.
            #[expect(clippy::disallowed_methods, reason = "this actor never migrates")]
            ctx.wait(async move { keys.refresh().await }.into_actor(actor));
        });
    }
}
