//! Prepares an empty machine from a bucket.

use std::rc::Rc;
use std::sync::Arc;

use ottla_broker::restore::restore;
use ottla_log::storage::crash::Survival;
use ottla_remote::Bucket;

use super::Machine;
use crate::backup::SimStore;
use crate::environment::Environment;
use crate::names::address;
use crate::topology::{CLIENT_PORT, DRILL};

impl Machine {
    /// Returns a machine for a single broker that only reads `store`.
    pub(crate) fn for_drill(env: &Rc<Environment>, store: SimStore) -> Self {
        let mut settings = env.config.settings(1);
        settings.retain(|(key, _)| *key != "ottla.backup.enable");
        settings.push(("listeners", format!("PLAINTEXT://{}:{CLIENT_PORT}", address(DRILL))));
        let net = env.net.at(DRILL).with_store(Some(store));
        Self { settings, net, ..Self::new(DRILL, DRILL, env) }
    }

    /// Does what `ottla restore` does, and returns the time of the point. The machine then loses
    /// power, so the broker finds only what the restore has fsynced.
    ///
    /// # Errors
    /// The restore fails.
    pub(crate) async fn restore(
        &mut self,
        bucket: &Bucket,
        not_after_ms: Option<i64>,
    ) -> Result<i64, String> {
        let disk = Arc::new(self.disk.clone());
        let summary = restore(bucket, self.load_settings()?, disk, not_after_ms).await;
        self.set_disk(self.disk.restart(Survival::Synced));
        Ok(summary.map_err(|error| error.to_string())?.point.time_ms)
    }
}
