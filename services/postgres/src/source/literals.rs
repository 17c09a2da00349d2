//! Parsers for PostgreSQL's text of arrays, `hstore`, intervals, decimals and byte strings.

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, RoundingMode};
use bytes::Bytes;

use crate::calendar::{DAY, SECOND};

/// Splits `text` at `separators` into items that may be quoted. An unquoted `NULL` is `None`.
pub(super) fn items(text: &str, separators: &[char]) -> Option<Vec<Option<String>>> {
    let (mut items, mut rest) = (Vec::new(), text.trim_start_matches(separators));
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let (mut item, mut chars) = (String::new(), quoted.chars());
            loop {
                match chars.next()? {
                    '"' => break,
                    '\\' => item.push(chars.next()?),
                    c => item.push(c),
                }
            }
            items.push(Some(item));
            rest = chars.as_str();
        } else {
            let item;
            (item, rest) = rest.split_once(separators).unwrap_or((rest, ""));
            items.push((item != "NULL").then(|| item.to_owned()));
        }
        rest = rest.trim_start_matches(separators);
    }
    Some(items)
}

/// The pairs of an `hstore`, in the order of Java's `HashMap`: Debezium's JSON text has that order.
pub(super) fn hstore(text: &str) -> Option<Vec<(String, Option<String>)>> {
    let mut items = items(text, &['=', '>', ',', ' '])?.into_iter();
    let mut pairs: Vec<_> = std::iter::from_fn(|| Some((items.next()??, items.next()?))).collect();
    let buckets = (pairs.len() * 4).div_ceil(3).next_power_of_two().max(16);
    pairs.sort_by_cached_key(|(key, _)| {
        let hash =
            key.encode_utf16().fold(0_u32, |sum, it| sum.wrapping_mul(31).wrapping_add(it.into()));
        (hash ^ hash >> 16) as usize % buckets
    });
    Some(pairs)
}

pub(super) fn hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|it| it as u8);
    let (pairs, _) = text.trim_start_matches("\\x").as_bytes().as_chunks::<2>();
    pairs.iter().map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?)).collect()
}

/// A bit string in little-endian bytes, without leading zeros.
pub(super) fn bits(text: &str) -> Bytes {
    let chunks = text.trim_start_matches('0').as_bytes().rchunks(8);
    chunks.map(|chunk| chunk.iter().fold(0, |byte, bit| byte << 1 | bit & 1)).collect()
}

/// The digits of a decimal times ten to the power of `scale`.
fn scaled(text: &str, scale: i64) -> String {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let length = (whole.len() as i64 + scale).max(1) as usize;
    let mut digits = String::with_capacity(length);
    digits.extend(whole.chars().chain(fraction.chars()).chain(std::iter::repeat('0')).take(length));
    digits
}

/// A decimal's unscaled value in the shortest big-endian two's complement; `None` for NaN.
pub(super) fn unscaled(text: &str, scale: i64) -> Option<Bytes> {
    let digits = scaled(text, scale);
    let Ok(number) = digits.parse::<i64>() else {
        return Some(digits.parse::<BigInt>().ok()?.to_signed_bytes_be().into());
    };
    let sign_bits = number.leading_zeros().max(number.leading_ones()) as usize;
    Some(Bytes::copy_from_slice(&number.to_be_bytes()[(sign_bits - 1) / 8..]))
}

/// An amount of money in any locale, with `digits` after its point, as a decimal of `scale`.
pub(super) fn money(text: &str, digits: i64, scale: i64) -> Option<String> {
    let units: BigInt = text.replace(|c: char| !c.is_ascii_digit(), "").parse().ok()?;
    let amount = BigDecimal::new(if text.contains(['-', '(']) { -units } else { units }, digits);
    Some(amount.with_scale_round(scale, RoundingMode::HalfUp).to_plain_string())
}

/// The years, months, days, hours, minutes and seconds of an ISO 8601 interval.
pub(super) fn interval(text: &str) -> Option<[&str; 6]> {
    let text = text.strip_prefix('P')?;
    let mut halves: [&str; 2] = text.split_once('T').unwrap_or((text, "")).into();
    Some([(0, 'Y'), (0, 'M'), (0, 'D'), (1, 'H'), (1, 'M'), (1, 'S')].map(|(half, unit)| {
        let (count, rest) = halves[half].split_once(unit).unwrap_or(("0", halves[half]));
        halves[half] = rest;
        count
    }))
}

/// An interval's microseconds, with a month of 30.4375 days.
pub(super) fn interval_micros(text: &str) -> Option<i64> {
    const MONTH: i64 = DAY * 487 / 16;
    let [larger @ .., seconds] = interval(text)?;
    let mut parts = larger.into_iter().zip([12 * MONTH, MONTH, DAY, 3600 * SECOND, 60 * SECOND]);
    parts.try_fold(scaled(seconds, 6).parse().ok()?, |sum: i64, (count, unit)| {
        Some(sum.saturating_add(count.parse::<i64>().ok()?.saturating_mul(unit)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_decimals_are_encoded_like_long_ones() {
        for number in [0, 1, -1, 127, 128, -128, -129, 65_535, i64::MAX, i64::MIN] {
            let expected = BigInt::from(number).to_signed_bytes_be();
            assert_eq!(unscaled(&number.to_string(), 0).unwrap(), expected);
        }
        assert_eq!(unscaled("-1.5", 2), unscaled("-150", 0));
        assert_eq!(unscaled("1200", -2), unscaled("12", 0));
        assert_eq!(unscaled("NaN", 2), None);
    }

    #[test]
    fn money_is_read_in_any_locale() {
        for text in ["-$1,234.50", "($1,234.50)", "-1.234,50 €"] {
            assert_eq!(money(text, 2, 2).unwrap(), "-1234.50");
        }
        assert_eq!(money("￥1,500", 0, 2).unwrap(), "1500.00");
        assert_eq!(money("$12.34", 2, 4).unwrap(), "12.3400");
        assert_eq!(money("$0.00", 2, 2).unwrap(), "0.00");
    }
}
