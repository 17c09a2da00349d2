//! Decides whether a node must be restored, for a command that runs before each of its starts.
//!
//! A running voter decides it: the node takes part in that cluster's restore if it is still awaited
//! there, and otherwise replicates from the cluster. Only the operator begins a restore, by
//! confirming the bucket's last commit. The restored cluster's first commit voids the confirmation,
//! so one that is left in a file cannot roll anything back.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use ottla_config::Settings;
use ottla_log::storage::{Disk, StartupConflict, StorageError};
use ottla_remote::{Bucket, BucketError};
use ottla_wire::base::BrokerId;

use super::{RestoreError, RestoreSource, checked_target};
use crate::broker::controller_transport;
use crate::controller::cluster::{Origin, ask_origins};

/// Whether a node must be restored before it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreNeed {
    /// No: it has its data.
    HasData,
    /// No: it replaces or adds a node of a running cluster.
    ClusterRuns,
    /// No: it belongs to a new cluster.
    NoBackup,
    /// Yes.
    Restore(RestoreSource),
}

/// Finds out what the node needs, and changes nothing. `not_after_ms` selects the point if this
/// node begins the restore.
///
/// # Errors
/// The node must not start yet: the cluster seems lost but the operator has not confirmed that, the
/// voters disagree, or a directory or the bucket cannot be read.
pub fn restore_need<'a>(
    bucket: &'a Bucket,
    settings: &'a Arc<Settings>,
    disk: Arc<dyn Disk>,
    confirmed_commit: Option<u64>,
    not_after_ms: Option<i64>,
) -> LocalBoxFuture<'a, Result<RestoreNeed, RestoreError>> {
    Box::pin(async move {
        match checked_target(settings, Arc::clone(&disk)).await {
            Err(RestoreError::Storage(StorageError::Refused(conflict))) => match *conflict {
                StartupConflict::RestoreIntoUsed { has_data: true, .. } => {
                    return Ok(RestoreNeed::HasData);
                }
                // Other files are in the way only of a restore, which reports them itself.
                StartupConflict::RestoreIntoUsed { .. } => {}
                _ => return Err(StorageError::Refused(conflict).into()),
            },
            other => drop(other?),
        }
        let answers = ask_voters(settings, &disk).await?;
        let running = Vec::from_iter(answers.iter().flatten().cloned());
        if let Some(need) = need_beside(&running, BrokerId(settings.node_id))? {
            return Ok(need);
        }
        let head = match bucket.head_for(not_after_ms).await {
            Err(BucketError::Empty) if confirmed_commit.is_none() => {
                return Ok(RestoreNeed::NoBackup);
            }
            other => other?,
        };
        match head.point {
            None if confirmed_commit.is_none() => Ok(RestoreNeed::NoBackup),
            Some(newest) if confirmed_commit != Some(head.sequence) => {
                Err(RestoreError::Unconfirmed {
                    commit: head.sequence,
                    newest_ms: newest.time_ms,
                    voters: answers.into_iter().filter_map(Result::err).collect(),
                })
            }
            _ => {
                let point = bucket.find_point(&head, not_after_ms).await?.sequence;
                Ok(RestoreNeed::Restore(RestoreSource { point, supersedes: head.timeline() }))
            }
        }
    })
}

async fn ask_voters(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
) -> Result<Vec<Result<Origin, String>>, RestoreError> {
    let lacking = |what| RestoreError::Settings(format!("--if-needed requires {what}"));
    // A drill makes no commit, so its confirmation would stay valid.
    if !settings.is_backup_enabled() {
        return Err(lacking("ottla.backup.enable=true"));
    }
    let Some(quorum) = &settings.quorum else { return Ok(Vec::new()) };
    if quorum.voters.is_empty() {
        return Err(lacking("controller.quorum.voters, to find out whether the cluster runs"));
    }
    let transport = controller_transport(settings, disk).await;
    let transport = transport.map_err(|error| RestoreError::Settings(error.to_string()))?;
    let others = quorum.voters.iter().filter(|voter| voter.id != settings.node_id);
    Ok(ask_origins(&*transport, &Vec::from_iter(others.cloned())).await)
}

/// What an empty node needs, given the answers of the running voters; `None` without any.
fn need_beside(running: &[Origin], node: BrokerId) -> Result<Option<RestoreNeed>, RestoreError> {
    let Some(first) = running.first() else { return Ok(None) };
    if running.iter().any(|other| other.source != first.source) {
        return Err(RestoreError::VotersDiffer);
    }
    // A voter that lags may not know that the node has registered.
    let is_awaited = running.iter().all(|origin| origin.awaited.contains(&node));
    let source = first.source.filter(|_| is_awaited);
    Ok(Some(source.map_or(RestoreNeed::ClusterRuns, RestoreNeed::Restore)))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_node_is_restored_only_if_all_running_voters_await_it() {
        let node = BrokerId(4);
        let source = RestoreSource { point: 7, supersedes: Uuid::from_u128(1) };
        let awaiting = || Origin { source: Some(source), awaited: vec![node] };
        let complete = Origin { source: Some(source), awaited: Vec::new() };
        let need = |running: &[Origin]| need_beside(running, node);
        assert_eq!(need(&[]).unwrap(), None);
        assert_eq!(need(&[Origin::default()]).unwrap(), Some(RestoreNeed::ClusterRuns));
        assert_eq!(need(&[awaiting(), awaiting()]).unwrap(), Some(RestoreNeed::Restore(source)));
        assert_eq!(need(&[awaiting(), complete]).unwrap(), Some(RestoreNeed::ClusterRuns));
        assert!(need(&[awaiting(), Origin::default()]).is_err());
    }
}
