//! What each broker's static settings do with the bucket, so that one file does not decide for the
//! cluster. A broker declares that among its registered features. The URL and the keys stay with
//! each node.

use ottla_wire::base::BrokerId;

use super::image::{BrokerImage, MetadataImage};
use super::record::RegisterBrokerRecord;

const FEATURE: &str = "ottla.bucket:";

/// A broker's use of the bucket, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketUse {
    /// It has no bucket.
    None,
    /// It runs on a copy of a backed-up broker's directories, with backup off, and only reads.
    Trial,
    /// It has a bucket, and backup is off.
    Tiering,
    /// Backup is on.
    Backup,
}

impl BucketUse {
    const ALL: [Self; 4] = [Self::None, Self::Trial, Self::Tiering, Self::Backup];

    fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Trial => "trial",
            Self::Tiering => "tiering",
            Self::Backup => "backup",
        }
    }

    /// The use by a broker whose settings ask for `self`, after a run with the `previous` use.
    /// `is_copy` says that its directories have been copied since.
    #[must_use]
    pub fn after(self, previous: Option<Self>, is_copy: bool) -> Self {
        match (self, previous) {
            (Self::Tiering, Some(Self::Trial)) => Self::Trial,
            (Self::Tiering, Some(Self::Backup)) if is_copy => Self::Trial,
            _ => self,
        }
    }
}

impl RegisterBrokerRecord {
    /// Declares the broker's use of the bucket.
    pub fn declare_bucket_use(&mut self, declared: BucketUse) {
        self.features.push((format!("{FEATURE}{}", declared.name()), 1, 1));
    }

    pub(super) fn clear_bucket_use(&mut self) {
        self.features.retain(|(name, ..)| !name.starts_with(FEATURE));
    }
}

impl BrokerImage {
    /// The broker's use of the bucket; `None` if its release does not declare that.
    #[must_use]
    pub fn bucket_use(&self) -> Option<BucketUse> {
        let name = self.features.iter().find_map(|(name, ..)| name.strip_prefix(FEATURE))?;
        BucketUse::ALL.into_iter().find(|it| it.name() == name)
    }
}

impl MetadataImage {
    /// The use of the bucket that would break if `newcomer` joined without it. Fenced brokers count
    /// only if no other runs, so that a lost one does not keep a removed setting in force.
    #[must_use]
    pub fn required_bucket_use(&self, newcomer: BrokerId) -> BucketUse {
        let others = self.brokers().filter(|it| it.id != newcomer && it.has_broker_role());
        let declared = others.filter_map(|it| Some((it.fenced, it.bucket_use()?)));
        match declared.min().map(|(_, least)| least) {
            Some(BucketUse::Backup) => BucketUse::Backup,
            Some(BucketUse::Tiering) if self.has_tiered_logs() => BucketUse::Tiering,
            _ => BucketUse::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataRecord;

    fn required(others: &[(Option<BucketUse>, bool)]) -> BucketUse {
        let registrations = others.iter().zip(1..).map(|((declared, fenced), id)| {
            let (broker_id, fenced) = (BrokerId(id), *fenced);
            let mut record = RegisterBrokerRecord { broker_id, fenced, ..Default::default() };
            declared.iter().for_each(|it| record.declare_bucket_use(*it));
            MetadataRecord::RegisterBroker(record)
        });
        let image = MetadataImage::default().apply(&Vec::from_iter(registrations)).unwrap().0;
        image.required_bucket_use(BrokerId(9))
    }

    #[test]
    fn a_newcomer_needs_only_what_all_running_brokers_use() {
        let (backup, none) = (Some(BucketUse::Backup), Some(BucketUse::None));
        assert_eq!(required(&[(backup, false), (None, false), (none, true)]), BucketUse::Backup);
        assert_eq!(required(&[(backup, true)]), BucketUse::Backup);
        assert_eq!(required(&[(backup, false), (none, false)]), BucketUse::None);
        assert_eq!(required(&[(backup, true), (none, false)]), BucketUse::None);
        assert_eq!(required(&[(Some(BucketUse::Tiering), false)]), BucketUse::None);
        assert_eq!(required(&[]), BucketUse::None);
    }

    #[test]
    fn a_copy_with_backup_off_is_a_trial_until_its_settings_change() {
        use BucketUse::{Backup, Tiering, Trial};
        assert_eq!(Tiering.after(Some(Backup), true), Trial);
        assert_eq!(Tiering.after(Some(Trial), false), Trial);
        assert_eq!(Backup.after(Some(Trial), false), Backup);
        assert_eq!(Tiering.after(Some(Backup), false), Tiering);
        assert_eq!(Tiering.after(Some(Tiering), true), Tiering);
    }
}
