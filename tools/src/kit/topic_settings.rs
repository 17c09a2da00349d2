//! Conveniences for the commands that change settings.

use super::{ParsedArgs, times};

impl ParsedArgs {
    /// Converts a duration such as `7d` or a size such as `10GB` to the unit of `key`, if the
    /// command runs as `ottla NAME`. Returns any other value unchanged.
    pub(crate) fn setting_value(&self, key: &str, value: &str) -> String {
        let number = match key {
            _ if !self.is_native() => None,
            _ if key.ends_with(".ms") => times::age_ms(value),
            _ if key.contains("byte") || key.ends_with(".throttled.rate") => bytes(value),
            _ => None,
        };
        number.map_or_else(|| value.to_owned(), |number| number.to_string())
    }
}

/// Parses a size with a decimal (`10GB`) or binary (`10GiB`) unit.
fn bytes(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|letter: char| !letter.is_ascii_digit())?);
    let unit = unit.trim_start().to_ascii_lowercase();
    let (prefix, base) = match unit.strip_suffix("ib") {
        Some(prefix) => (prefix, 1_024_i64),
        None => (unit.strip_suffix('b')?, 1_000),
    };
    let (_, power) = ["k", "m", "g", "t"].into_iter().zip(1..).find(|it| it.0 == prefix)?;
    number.parse::<i64>().ok()?.checked_mul(base.pow(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_and_binary_units() {
        assert_eq!(["10GB", "2 kb", "1MiB"].map(bytes), [10_000_000_000, 2_000, 1 << 20].map(Some));
        assert_eq!(["10", "GB", "-1GB", "1G", "99999999999TB"].map(bytes), [None; 5]);
    }
}
