//! The start position of a share group, and the ISO 8601 durations that offset resets take.

/// Where a share group starts in a partition for which it has no state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareOffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl ShareOffsetReset {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => iso_duration_ms(text.strip_prefix("by_duration:")?)
                .filter(|ms| *ms >= 0)
                .map(Self::ByDuration),
        }
    }
}

/// Parses `PnDTnHnMn.nS` into milliseconds, like Java's `Duration.parse`.
#[must_use]
pub fn iso_duration_ms(text: &str) -> Option<i64> {
    let upper = text.to_ascii_uppercase();
    let (sign, rest) = match upper.strip_prefix('-') {
        Some(rest) => (-1_i64, rest),
        None => (1, upper.strip_prefix('+').unwrap_or(&upper)),
    };
    let rest = rest.strip_prefix('P')?;
    let (days, times) = match rest.split_once('T') {
        Some((days, times)) => (days, Some(times)),
        None => (rest, None),
    };
    let mut total = 0_i64;
    let mut parts = 0;
    let mut add = |amount: &str, unit: i64| -> Option<()> {
        parts += 1;
        total = total.checked_add(scaled(amount, unit)?)?;
        Some(())
    };
    if !days.is_empty() {
        let days = days.strip_suffix('D').filter(|days| !days.contains(['.', ',']))?;
        add(days, 86_400_000)?;
    }
    if let Some(times) = times {
        let mut left = times;
        for (letter, unit) in [('H', 3_600_000), ('M', 60_000), ('S', 1_000)] {
            if let Some((amount, after)) = left.split_once(letter) {
                if letter != 'S' && amount.contains(['.', ',']) {
                    return None;
                }
                add(amount, unit)?;
                left = after;
            }
        }
        if !left.is_empty() || times.is_empty() {
            return None;
        }
    }
    if parts == 0 { None } else { total.checked_mul(sign) }
}

/// Parses a signed number with an optional fraction and multiplies it by `unit`.
fn scaled(amount: &str, unit: i64) -> Option<i64> {
    let amount = amount.replace(',', ".");
    let (whole, fraction) = amount.split_once('.').unwrap_or((&amount, ""));
    let negative = whole.starts_with('-');
    let unsigned = whole.strip_prefix(['-', '+']).unwrap_or(whole);
    let whole = digits(unsigned).filter(|_| !unsigned.is_empty())?.checked_mul(unit)?;
    if fraction.len() > 9 || (!fraction.is_empty() && digits(fraction).is_none()) {
        return None;
    }
    let millis = digits(&format!("{fraction:0<3}").chars().take(3).collect::<String>())?;
    let fraction = if amount.contains('.') { millis } else { 0 };
    let total = whole.checked_add(fraction)?;
    Some(if negative { -total } else { total })
}

/// Parses a number that has no sign.
pub(crate) fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}
