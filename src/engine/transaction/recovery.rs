//! Aborts the transactions that earlier runs of this engine left open. Until their timeout, they
//! would hold back `read_committed` consumers and the offsets of their groups.
//!
//! An id that the application chose is left alone, because another process may own it by now.

use std::error::Error;
use std::sync::Arc;

use futures_util::future::try_join_all;
use ottla_client::Admin;
use ottla_client::admin::TransactionFilter;
use ottla_metadata::TRANSACTION_STATE;

use crate::engine::clients::COORDINATOR_TIMEOUT;
use crate::engine::routing::Retry;
use crate::engine::shared::Shared;

/// Starts the recovery in the background. Only the first call has an effect.
pub(in crate::engine) fn recover(shared: &Arc<Shared>) {
    shared.transactions.recovery.call_once(|| {
        if shared.node_until_shutdown().image.load().topic(TRANSACTION_STATE).is_none() {
            return;
        }
        let (held, mut stopping) = (Arc::clone(shared), shared.clients.stopping());
        drop(shared.client.run(move || async move {
            tokio::select! {
                () = run(&held) => {}
                _ = stopping.wait_for(|it| *it) => {}
            }
            // The engine's stop waits for `stopping`, and must find the log directories released.
            drop(held);
            Ok(())
        }));
    });
}

async fn run(shared: &Shared) {
    let mut retry = Retry::new(COORDINATOR_TIMEOUT);
    while let Err(error) = attempt(shared).await
        && shared.node().is_ok()
    {
        if !retry.back_off().await {
            tracing::warn!(
                %error,
                "cannot abort the open transactions of an earlier run: they end at their timeout"
            );
            return;
        }
    }
}

async fn attempt(shared: &Shared) -> Result<(), Box<dyn Error>> {
    let image = shared.node()?.image.load_full();
    let admin = Admin::start(shared.clients.internal_config())?;
    let mut filter = TransactionFilter::default();
    filter.states.push("Ongoing".to_owned());
    let open = admin.list_transactions(&filter).await?;
    let of_consumers = open.iter().filter(|it| shared.clients.run().supersedes(&it.id));
    try_join_all(of_consumers.map(|it| admin.fence_producer(&it.id))).await?;
    for transaction in &open {
        shared.transactions.own.reclaim(shared, &transaction.id).await?;
    }
    let is_led = image.topic(TRANSACTION_STATE).is_none_or(|topic| {
        let mut partitions = topic.partitions.iter().zip(0..);
        partitions.all(|(it, index)| image.is_online(topic.id, index, it))
    });
    match is_led {
        true => Ok(()),
        false => Err("some transactional ids have no coordinator".into()),
    }
}
