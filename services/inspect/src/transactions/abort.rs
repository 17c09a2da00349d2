//! Aborts open transactions in a way that cannot tear one.
//!
//! A transaction that a coordinator knows is aborted by that coordinator, in all its partitions. A
//! marker is written directly only for one that no coordinator knows.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_client::admin::{AbortMarker, TransactionDescription};
use ottla_client::{Admin, ClientError};

use super::survey::{OpenTransaction, Standing, judge};
use crate::now_ms;

/// How long a transaction must be seen hanging before a marker is written. A broker that has just
/// become a coordinator, or ceased to be one, finds out within this time.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

/// The outcome of [`abort_all`].
#[derive(Debug, Default)]
pub struct Aborts {
    /// The transactions that were aborted.
    pub ended: Vec<OpenTransaction>,
    /// The transactional ids whose producers were fenced.
    pub fenced: BTreeSet<String>,
    /// A message for each transaction that is still open.
    pub failures: Vec<String>,
}

/// Aborts running and hanging transactions, unless their standing has changed.
pub async fn abort_all(admin: &Admin, chosen: Vec<OpenTransaction>) -> Result<Aborts, ClientError> {
    if chosen.iter().any(|it| matches!(it.standing, Standing::Hanging(_))) {
        tokio::time::sleep(CONFIRMATION_DELAY).await;
    }
    let mut aborts = Aborts::default();
    // The user's confirmation may have taken long, too.
    for open in judge(admin, chosen.clone()).await? {
        let is_unchanged =
            |it: &OpenTransaction| it.is(&open) && it.standing.name() == open.standing.name();
        let can_abort = matches!(open.standing, Standing::Running(_) | Standing::Hanging(_));
        let outcome = match can_abort && chosen.iter().any(is_unchanged) {
            true => abort(admin, &open, &mut aborts.fenced).await.map_err(|it| it.to_string()),
            false => Err(open.summary(now_ms())),
        };
        match outcome {
            Ok(()) => aborts.ended.push(open),
            Err(why) => aborts.failures.push(format!("{}: not aborted: {why}", open.partition)),
        }
    }
    Ok(aborts)
}

/// Aborts one transaction. `fenced` collects the transactional ids that have been fenced.
async fn abort(
    admin: &Admin,
    open: &OpenTransaction,
    fenced: &mut BTreeSet<String>,
) -> Result<(), ClientError> {
    if let Some(known) = to_fence(open).filter(|known| !fenced.contains(&known.id)) {
        admin.fence_producer(&known.id).await?;
        fenced.insert(known.id.clone());
    }
    match open.standing {
        Standing::Hanging(_) => {
            admin.write_abort_marker(&open.partition, AbortMarker::of(&open.producer)).await
        }
        _ => Ok(()),
    }
}

/// Returns the id whose producer must be fenced to abort `open`.
///
/// That includes the producer of a hanging transaction that still has the same epoch. Its next
/// transaction could continue the hanging one, and the marker would then abort a part of it. With a
/// newer epoch, the partition rejects the marker in that case.
fn to_fence(open: &OpenTransaction) -> Option<&TransactionDescription> {
    match &open.standing {
        Standing::Running(known) => Some(known),
        Standing::Hanging(known) => known.as_ref().filter(|known| {
            known.producer_id == open.producer.producer_id
                && known.producer_epoch <= open.producer.producer_epoch
        }),
        Standing::Completing(_) | Standing::Mirrored(_) | Standing::Unknown(_) => None,
    }
}
