//! Fetch settings of the consumer.

/// Where to start in a partition that has no position, or whose position is out of range
/// (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResetPolicy {
    /// Start at the earliest available record.
    Earliest,
    /// Start at the next record to be written (Kafka's default).
    #[default]
    Latest,
    /// Do not reset; report an error to the application.
    None,
    /// Start at the first record that is at most this many milliseconds old (KIP-1106).
    ByDuration(u64),
}

/// An invalid value for `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be earliest, latest, none or by_duration:PnDTnHnMn.nS")]
pub struct UnknownReset;

impl ResetPolicy {
    /// Parses a value of `auto.offset.reset`.
    ///
    /// # Errors
    /// The value is not a valid policy.
    pub fn from_name(name: &str) -> Result<Self, UnknownReset> {
        let name = name.to_ascii_lowercase();
        match name.as_str() {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            "none" => Ok(Self::None),
            other => {
                let duration = other.strip_prefix("by_duration:").ok_or(UnknownReset)?;
                let ms = ottla_config::iso_duration_ms(duration).ok_or(UnknownReset)?;
                u64::try_from(ms).map(Self::ByDuration).map_err(|_| UnknownReset)
            }
        }
    }
}

/// Which transactional records are visible (`isolation.level`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Only non-transactional records and those of committed transactions.
    ReadCommitted,
}

impl IsolationLevel {
    /// Parses a value of `isolation.level`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "read_uncommitted" => Some(Self::ReadUncommitted),
            "read_committed" => Some(Self::ReadCommitted),
            _ => None,
        }
    }

    /// The level's code in requests.
    #[must_use]
    pub fn code(self) -> i8 {
        i8::from(self == Self::ReadCommitted)
    }
}

/// The settings of a `Fetcher`, with Kafka 4.4's defaults.
#[derive(Clone, Debug)]
pub struct FetcherConfig {
    /// The number of bytes that a broker waits for before it responds (`fetch.min.bytes`).
    pub min_bytes: i32,
    /// The size limit for a response, unless its first batch alone is larger (`fetch.max.bytes`).
    pub max_bytes: i32,
    /// The size limit per partition in a response, unless the first batch alone is larger
    /// (`max.partition.fetch.bytes`).
    pub partition_max_bytes: i32,
    /// How long a broker waits for `min_bytes` (`fetch.max.wait.ms`).
    pub max_wait_ms: i32,
    /// Whether batch checksums are verified (`check.crcs`).
    pub check_crcs: bool,
    /// Which transactional records are visible (`isolation.level`).
    pub isolation: IsolationLevel,
    /// The offset reset policy (`auto.offset.reset`).
    pub reset: ResetPolicy,
    /// The backoff before a request is retried (`retry.backoff.ms`).
    pub retry_backoff_ms: u64,
    /// Fetching stops while this many bytes are buffered for the application.
    pub buffer_bytes: usize,
}

impl Default for FetcherConfig {
    fn default() -> Self {
        Self {
            min_bytes: 1,
            max_bytes: 50 << 20,
            partition_max_bytes: 1 << 20,
            max_wait_ms: 500,
            check_crcs: true,
            isolation: IsolationLevel::default(),
            reset: ResetPolicy::default(),
            retry_backoff_ms: 100,
            buffer_bytes: 50 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_policies_have_kafkas_names() {
        let hours = 3_600_000;
        for (name, policy) in [
            ("earliest", ResetPolicy::Earliest),
            ("LATEST", ResetPolicy::Latest),
            ("none", ResetPolicy::None),
            ("by_duration:P2D", ResetPolicy::ByDuration(48 * hours)),
            ("by_duration:PT36H", ResetPolicy::ByDuration(36 * hours)),
            ("by_duration:P1DT2H3M4.5S", ResetPolicy::ByDuration(26 * hours + 184_500)),
            ("by_duration:pt0.001s", ResetPolicy::ByDuration(1)),
        ] {
            assert_eq!(ResetPolicy::from_name(name), Ok(policy), "{name}");
        }
        for name in [
            "",
            "smallest",
            "by_duration",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:P1DT",
            "by_duration:1h",
            "by_duration:-PT1H",
            "by_duration:PT1.5H",
            "by_duration:PT1M1H",
            "by_duration:PT99999999999999999999S",
        ] {
            assert_eq!(ResetPolicy::from_name(name), Err(UnknownReset), "{name}");
        }
    }
}
