//! The settings that do not do what their text suggests. The report travels as JSON.

use serde::{Deserialize, Serialize};

/// The notices about the settings that the caller may describe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsReport {
    /// The first [`Self::MAX_LISTED`] notices, warnings first.
    pub notices: Vec<SettingNotice>,
    /// The number of further ones.
    pub omitted: usize,
}

impl SettingsReport {
    /// The tagged field of DescribeCluster that carries the report. In the request, it says whether
    /// to add the notices that all brokers share to those of the one that is asked.
    pub const TAG: i32 = 1_077;
    /// The maximum number of listed notices.
    pub const MAX_LISTED: usize = 50;

    /// Sorts and limits `notices`.
    #[must_use]
    pub fn of(mut notices: Vec<SettingNotice>) -> Self {
        notices.sort_by_key(|notice| !notice.is_warning);
        let omitted = notices.len().saturating_sub(Self::MAX_LISTED);
        notices.truncate(Self::MAX_LISTED);
        Self { notices, omitted }
    }
}

/// What an operator should know about one setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingNotice {
    /// The topic, group or broker.
    pub place: String,
    /// The key, and what becomes of its value.
    pub what: String,
    /// What to do about it; may be empty.
    pub advice: String,
    /// Whether the cluster may behave otherwise than the operator expects.
    pub is_warning: bool,
}
