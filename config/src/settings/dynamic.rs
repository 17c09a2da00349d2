//! Lays the dynamic settings of the cluster and of one broker over the static ones.

use std::collections::BTreeMap;

use super::Settings;
use crate::error::SettingError;
use crate::stored::{Holder, Remark};
use crate::values::{Layer, is_decided_by_cluster};

/// The dynamic settings that apply, by key and layer.
type Entries = BTreeMap<(String, Layer), String>;

impl Settings {
    /// Builds new settings with the dynamic ones replaced. `cluster` holds the cluster-wide
    /// defaults, `broker` the settings of this broker.
    ///
    /// # Errors
    /// [`SettingError`] for an invalid setting.
    pub fn with_dynamic(
        &self,
        cluster: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
    ) -> Result<Self, SettingError> {
        const MIN_ISR: &str = "min.insync.replicas";
        let values = self.values.with_dynamic(cluster, broker);
        // The controller keeps the ELR by the cluster's minimum. A leader with a lower one would
        // commit records that the replicas in the ELR lack, so `--override` can only raise it.
        let of_cluster = Holder::Cluster.value::<i32>(cluster, MIN_ISR);
        let lowers = of_cluster.is_some_and(|minimum| self.min_insync_replicas < minimum);
        Self::of(if self.quorum.is_some() && lowers { values.unpin(MIN_ISR) } else { values })
    }

    /// Like [`Self::with_dynamic`], but leaves out each dynamic setting that is invalid, and passes
    /// its error to `rejected`. The metadata log may hold an invalid setting that an earlier
    /// release accepted. Such a setting must not disable the valid ones, such as a retention time.
    #[must_use]
    pub fn with_valid_dynamic(
        &self,
        cluster: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
        mut rejected: impl FnMut(&SettingError),
    ) -> Self {
        let (mut active, mut inactive) = (Entries::new(), Entries::new());
        let layers = [
            (Holder::Cluster, Layer::DynamicDefaultBroker, cluster),
            (Holder::Broker, Layer::DynamicBroker, broker),
        ];
        for (holder, layer, stored) in layers {
            for (key, text) in stored {
                let remark = holder.remark(key, text);
                if let Some(Remark::Unreadable(error)) = &remark {
                    rejected(error);
                }
                let is_overruled = is_decided_by_cluster(key)
                    && active.contains_key(&(key.clone(), Layer::DynamicDefaultBroker));
                let applies = !is_overruled && !remark.is_some_and(|it| it.is_inactive());
                let entries = if applies { &mut active } else { &mut inactive };
                entries.insert((key.clone(), layer), text.clone());
            }
        }
        let mut were_all_ignored = false;
        let mut settings = loop {
            let error = match self.with_entries(&active) {
                Ok(settings) => break settings,
                Err(error) => error,
            };
            rejected(&error);
            // After an error about a static key, releases up to 0.3.0 ignored all dynamic settings.
            let names_entry = active.keys().any(|(key, _)| Some(key.as_str()) == error.key());
            if !names_entry && !std::mem::replace(&mut were_all_ignored, true) {
                inactive.extend(active.extract_if(.., |(key, _), text| self.keeps_more(key, text)));
            }
            // Two entries may each be enough for the error, so that neither is found as its cause.
            let cause = self.find_cause(&active, &error).and_then(|it| active.remove_entry(&it));
            match cause.or_else(|| active.pop_last()) {
                Some(entry) => inactive.extend([entry]),
                None => break self.clone(),
            }
        };
        settings.values.inactive = inactive;
        settings
    }

    /// Validates dynamic settings like [`Self::with_dynamic`], but lets them take precedence over
    /// `--override`, because they must also be valid after a restart without that override.
    ///
    /// # Errors
    /// [`SettingError`] for an invalid setting.
    pub fn check_dynamic(
        &self,
        cluster: &BTreeMap<String, String>,
        broker: &BTreeMap<String, String>,
    ) -> Result<Self, SettingError> {
        Self::of(self.values.with_dynamic(cluster, broker).unpinned())
    }

    fn with_entries(&self, entries: &Entries) -> Result<Self, SettingError> {
        let of = |wanted| -> BTreeMap<_, _> {
            let found = entries.iter().filter(|((_, layer), _)| *layer == wanted);
            found.map(|((key, _), text)| (key.clone(), text.clone())).collect()
        };
        self.with_dynamic(&of(Layer::DynamicDefaultBroker), &of(Layer::DynamicBroker))
    }

    /// The entry that causes `error`: the one that it names, or else one without which it goes.
    fn find_cause(&self, entries: &Entries, error: &SettingError) -> Option<(String, Layer)> {
        let named = entries.keys().rfind(|(key, _)| Some(key.as_str()) == error.key());
        let is_cause = |entry: &&(String, Layer)| {
            let mut others = entries.clone();
            others.retain(|(key, _), _| *key != entry.0);
            !self.with_entries(&others).is_err_and(|it| it.to_string() == error.to_string())
        };
        named.or_else(|| entries.keys().find(is_cause)).cloned()
    }
}
