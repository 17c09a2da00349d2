//! The actor that reloads changed TLS stores and warns of certificates that expire soon.
//!
//! It compares contents instead of asking for file events, so that it also sees a swapped symbolic
//! link, which is how Kubernetes updates a secret.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_runtime::{Child, ExitNotice, LastResort, Supervisor, run_interval, run_later};

use super::Tls;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Runs on core 0 under the broker's supervisor, and reads files on a worker thread. It has no
/// state of its own, so a restart loses nothing.
struct StoreWatcher {
    tls: Arc<Tls>,
    _exit_notice: ExitNotice,
}

/// Starts the watcher, unless the node uses no TLS.
pub(crate) fn start_watcher(tls: &Arc<Tls>, supervisor: &Supervisor) {
    if tls.is_empty() {
        return;
    }
    let tls = Arc::clone(tls);
    supervisor.start(Child::new(
        "TLS watcher",
        0,
        LastResort::KeepTrying,
        move |_, exit_notice| StoreWatcher { tls: Arc::clone(&tls), _exit_notice: exit_notice },
    ));
}

/// Does the watcher's reloads as part of the start, which has no supervisor yet. A node may be
/// waiting for its quorum only because a store is wrong.
pub(crate) async fn watch_during_start(tls: &Arc<Tls>) -> Infallible {
    while !tls.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        tls.reload().await;
    }
    std::future::pending().await
}

impl StoreWatcher {
    fn schedule_reload(ctx: &mut Context<Self>) {
        run_later(ctx, POLL_INTERVAL, |watcher, ctx| {
            let tls = Arc::clone(&watcher.tls);
            let reload = async move { tls.reload().await }.into_actor(watcher);
            ctx.spawn(reload.map(|(), _, ctx| Self::schedule_reload(ctx)));
        });
    }

    fn warn_of_expiry(&self) {
        for view in self.tls.views() {
            if let Some(days) = view.expires_soon() {
                let (listener, days_left) = (view.listener, days.floor() as i64);
                tracing::warn!(listener, days_left, "TLS certificate expires soon: renew it");
            }
        }
    }
}

impl Actor for StoreWatcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        for reason in self.tls.views().into_iter().filter_map(|view| view.host_mismatch) {
            tracing::warn!(reason, "only clients that do not compare host names can connect");
        }
        self.warn_of_expiry();
        run_interval(ctx, WARNING_INTERVAL, |watcher, _| watcher.warn_of_expiry());
        Self::schedule_reload(ctx);
    }
}
