//! What remains of a search, as text that a later request can give to any node.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::{ApiError, ApiResult};

/// Written as `t.SINCE.UNTIL`, and then `_PARTITION.START.END` for each range.
pub(super) struct Cursor {
    /// The period in milliseconds, because an age such as `2h` would move with each request.
    pub(super) since: Option<i64>,
    pub(super) until: Option<i64>,
    pub(super) ranges: BTreeMap<i32, Range<i64>>,
}

impl Cursor {
    /// `None` for an empty text.
    pub(super) fn parse(text: &str) -> ApiResult<Option<Self>> {
        let time = |text: &str| (!text.is_empty()).then(|| text.parse::<i64>()).transpose().ok();
        let parse = || {
            let mut items = text.split('_');
            let (since, until) = items.next()?.strip_prefix("t.")?.split_once('.')?;
            let ranges = items.map(|item| {
                let (partition, range) = item.split_once('.')?;
                let (start, end) = range.split_once('.')?;
                Some((partition.parse().ok()?, start.parse().ok()?..end.parse().ok()?))
            });
            let ranges = ranges.collect::<Option<_>>()?;
            Some(Self { since: time(since)?, until: time(until)?, ranges })
        };
        let parsed = || parse().ok_or_else(|| ApiError::bad_request("invalid cursor"));
        (!text.is_empty()).then(parsed).transpose()
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [since, until] =
            [self.since, self.until].map(|it| it.map(|ms| ms.to_string()).unwrap_or_default());
        write!(f, "t.{since}.{until}")?;
        let mut ranges = self.ranges.iter();
        ranges.try_for_each(|(partition, it)| write!(f, "_{partition}.{}.{}", it.start, it.end))
    }
}
