//! The `--throttle` of `cluster balance` and `decommission`: one cluster-wide rate, which applies
//! only to replicas that are being added. If the command is interrupted, the cluster removes the
//! rate when the moves have ended.

use std::collections::BTreeSet;

use ottla_client::admin::{ConfigChange, ResourceKind};
use ottla_client::{Admin, Route};
use ottla_inspect::probe::{api_versions, finalized_level};
use ottla_metadata::{COMMAND_RATE, METADATA_LEVEL_FEATURE};

use super::legacy_throttle::LegacyThrottle;
use super::throttles::{Reassignment, alter};
use crate::kit::{Out, Stop};

/// Sets the rate of a command's reassignments, and removes it.
pub(crate) struct CommandRate<'a> {
    admin: &'a Admin,
    legacy: LegacyThrottle<'a>,
    is_set: bool,
}

impl<'a> CommandRate<'a> {
    pub(crate) fn new(admin: &'a Admin) -> Self {
        Self { admin, legacy: LegacyThrottle::new(admin), is_set: false }
    }

    /// Limits the reassignment to `rate` bytes per second.
    pub(crate) async fn set(
        &mut self,
        reassignment: Reassignment<'_>,
        rate: i64,
        out: &mut Out,
    ) -> Result<(), Stop> {
        let versions = api_versions(self.admin, Route::Any).await?;
        if finalized_level(&versions, METADATA_LEVEL_FEATURE).is_none() {
            return self.legacy.set(reassignment, rate, out).await;
        }
        // A command from before the upgrade may have left a lower rate.
        self.legacy.undo(&BTreeSet::new(), out).await?;
        self.change(ConfigChange::Set(COMMAND_RATE.into(), rate.to_string())).await?;
        self.is_set = true;
        out.line(format!("Copies are held to {rate} B/s, from and to each broker"))
    }

    /// Removes the rate of this command or of an interrupted one, unless topics are `moving`.
    pub(crate) async fn undo(
        &mut self,
        moving: &BTreeSet<String>,
        out: &mut Out,
    ) -> Result<(), Stop> {
        self.legacy.undo(moving, out).await?;
        if !self.is_set && !self.is_left_over().await? {
            return Ok(());
        }
        if !moving.is_empty() {
            return out.line("The throttle stays in place for other reassignments in progress");
        }
        self.change(ConfigChange::Delete(COMMAND_RATE.into())).await?;
        self.is_set = false;
        out.line("Removed the throttle of the reassignments")
    }

    async fn is_left_over(&self) -> Result<bool, Stop> {
        let all =
            self.admin.describe_configs(ResourceKind::Broker, &[String::new()], false).await?;
        Ok(all.into_iter().flatten().flatten().any(|it| it.name == COMMAND_RATE))
    }

    async fn change(&self, change: ConfigChange) -> Result<(), Stop> {
        alter(self.admin, ResourceKind::Broker, "", &[change]).await
    }
}
