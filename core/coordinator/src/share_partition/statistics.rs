//! What the leader reports of a share partition, in DescribeShareGroupOffsets and metrics.

use bytes::{Buf, BufMut, Bytes};

use super::{Exits, Reason};

/// The reasons whose counts lie in the middle of the encoding. Those of the others are at its end.
const FIRST_REASONS: usize = 3;

/// The state of one share partition in figures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStatistics {
    /// The unfinished offsets up to the high watermark, which Kafka calls lag.
    pub depth: i64,
    /// The records that members have locked.
    pub in_flight: i64,
    /// The records that wait for their delivery time or a backoff, among those read so far.
    pub delayed: i64,
    /// The Unix time in milliseconds since which the oldest record that is due has waited.
    pub oldest_ms: Option<i64>,
    /// The dead letters that this leader has written.
    pub dead_letters: i64,
    /// The records whose dead letters are yet to be written.
    pub dead_letters_pending: i64,
    /// Why those could not be written.
    pub dead_letter_error: Option<String>,
    /// The records that have left the queue under this leader.
    pub exits: Exits,
    /// The Unix time in milliseconds at which this leader last dropped a record, or 0.
    pub dropped_at_ms: i64,
    /// Whether a limit on waiting records keeps later ones from idle members.
    pub is_stalled: bool,
}

impl QueueStatistics {
    /// Encodes the figures. Later releases may append fields.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Self { depth, in_flight, delayed, dead_letters, dead_letters_pending, .. } = *self;
        let (oldest_ms, mut bytes) = (self.oldest_ms.unwrap_or(-1), Vec::new());
        for number in [depth, in_flight, delayed, oldest_ms, dead_letters, dead_letters_pending] {
            bytes.put_i64(number);
        }
        let error = self.dead_letter_error.as_deref().unwrap_or_default();
        bytes.put_u32(error.len() as u32);
        bytes.put_slice(error.as_bytes());
        let Exits { accepted, dead_lettered, dropped } = self.exits;
        let first = dead_lettered[..FIRST_REASONS].iter().chain(&dropped[..FIRST_REASONS]);
        for number in [&self.dropped_at_ms, &accepted].into_iter().chain(first) {
            bytes.put_i64(*number);
        }
        bytes.put_u8(self.is_stalled.into());
        for reason in FIRST_REASONS..Reason::ALL.len() {
            bytes.put_i64(dead_lettered[reason]);
            bytes.put_i64(dropped[reason]);
        }
        bytes.into()
    }

    /// Decodes the figures; `None` if they are absent, as with Kafka, or incomplete.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut number = || bytes.try_get_i64().ok();
        let mut statistics = Self {
            depth: number()?,
            in_flight: number()?,
            delayed: number()?,
            oldest_ms: Some(number()?).filter(|ms| *ms >= 0),
            dead_letters: number()?,
            dead_letters_pending: number()?,
            dead_letter_error: match bytes.try_get_u32().ok()? as usize {
                0 => None,
                length => Some(String::from_utf8_lossy(bytes.split_off(..length)?).into_owned()),
            },
            ..Self::default()
        };
        // An earlier release sends no more.
        let mut number = || bytes.try_get_i64().unwrap_or(0);
        statistics.dropped_at_ms = number();
        statistics.exits.accepted = number();
        statistics.exits.dead_lettered[..FIRST_REASONS].fill_with(&mut number);
        statistics.exits.dropped[..FIRST_REASONS].fill_with(number);
        statistics.is_stalled = bytes.try_get_u8().is_ok_and(|flag| flag != 0);
        for reason in FIRST_REASONS..Reason::ALL.len() {
            statistics.exits.dead_lettered[reason] = bytes.try_get_i64().unwrap_or(0);
            statistics.exits.dropped[reason] = bytes.try_get_i64().unwrap_or(0);
        }
        Some(statistics)
    }
}
