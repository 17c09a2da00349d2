//! Ranges of rows in the order of their keys. A store sorts by bytes, which is not the order of
//! negative numbers, nor of numbers in JSON.

use std::ops::{Bound, RangeBounds};

use ottla_codec::Codec;

use crate::encoding::{encoded, format_of, format_within};
use crate::fault::Flow;
use crate::store::{Pair, Store, View, keys};

/// The rows that are read at a time from a part of the store that is not in order.
const PAGE: usize = 4_096;

const FIRST_ROW: &[u8] = &[keys::ROW];
const FIRST_NEGATIVE_ROW: &[u8] = &[keys::ROW, 0x80];
const AFTER_ROWS: &[u8] = &[keys::ROW + 1];

/// How the encoded keys of a type are ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyOrder {
    Bytes,
    Signed,
    Float,
    JsonInteger,
    JsonFloat,
}

impl KeyOrder {
    pub(crate) fn of<K>() -> Self {
        match format_of::<K>() {
            "i16" | "i32" | "i64" => Self::Signed,
            "f32" | "f64" => Self::Float,
            "Json" => match format_within::<K>(&["Option", "Json"]) {
                "i16" | "i32" | "i64" | "u16" | "u32" | "u64" => Self::JsonInteger,
                "f32" | "f64" => Self::JsonFloat,
                _ => Self::Bytes,
            },
            _ => Self::Bytes,
        }
    }

    /// A number that sorts as the key of this row does; `None` if the key is not a number.
    fn rank(self, row: &[u8]) -> Option<i128> {
        let key = row.get(1..)?;
        let left_aligned = || {
            let mut bytes = [0; 8];
            bytes.get_mut(..key.len())?.copy_from_slice(key);
            Some(i64::from_be_bytes(bytes))
        };
        // A float is a sign and a magnitude.
        let of_float = |bits: i64| i128::from(if bits < 0 { bits ^ i64::MAX } else { bits });
        match self {
            Self::Bytes => None,
            Self::Signed => left_aligned().map(i128::from),
            Self::Float => left_aligned().map(of_float),
            Self::JsonInteger => str::from_utf8(key).ok()?.parse().ok(),
            Self::JsonFloat => {
                let number: f64 = str::from_utf8(key).ok()?.parse().ok()?;
                Some(of_float(number.to_bits().cast_signed()))
            }
        }
    }

    pub(crate) fn sort(self, rows: &mut [Pair]) {
        match self {
            Self::Bytes => rows.sort(),
            _ => rows.sort_by_key(|(key, _)| self.rank(key)),
        }
    }
}

/// A range of keys, as store keys.
#[derive(Clone, Debug)]
pub(crate) struct KeyRange {
    pub(crate) order: KeyOrder,
    start: Bound<Vec<u8>>,
    end: Bound<Vec<u8>>,
}

impl KeyRange {
    pub(crate) fn new<K: Codec>(range: &impl RangeBounds<K>) -> Flow<Self> {
        let row = |key: &K| encoded(key).map(|key| keys::row(&key.unwrap_or_default()));
        let encode = |bound: Bound<&K>| match bound {
            Bound::Included(key) => row(key).map(Bound::Included),
            Bound::Excluded(key) => row(key).map(Bound::Excluded),
            Bound::Unbounded => Ok(Bound::Unbounded),
        };
        let order = KeyOrder::of::<K>();
        Ok(Self { order, start: encode(range.start_bound())?, end: encode(range.end_bound())? })
    }

    /// Returns the first `limit` rows.
    pub(crate) fn scan(&self, store: &mut Store, view: View, limit: usize) -> Flow<Vec<Pair>> {
        // A key followed by a zero is the next possible key.
        let after = |key: &[u8]| [key, &[0]].concat();
        let from = match &self.start {
            Bound::Included(key) => Some(key.clone()),
            Bound::Excluded(key) => Some(after(key)),
            Bound::Unbounded => None,
        };
        let to = match &self.end {
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(key.clone()),
            Bound::Unbounded => None,
        };
        match self.order {
            KeyOrder::Bytes => {
                let from = from.as_deref().unwrap_or(FIRST_ROW);
                store.scan(view, from, to.as_deref().unwrap_or(AFTER_ROWS), limit)
            }
            KeyOrder::JsonInteger | KeyOrder::JsonFloat => {
                self.filter(store, view, FIRST_ROW, limit)
            }
            KeyOrder::Signed | KeyOrder::Float => {
                let mut from = from.as_deref().unwrap_or(FIRST_NEGATIVE_ROW);
                let negative_to = to.as_deref().filter(|to| *to >= FIRST_NEGATIVE_ROW);
                let mut found = Vec::new();
                if from >= FIRST_NEGATIVE_ROW {
                    found = match self.order {
                        KeyOrder::Float => self.filter(store, view, FIRST_NEGATIVE_ROW, limit)?,
                        _ => store.scan(view, from, negative_to.unwrap_or(AFTER_ROWS), limit)?,
                    };
                    from = FIRST_ROW;
                }
                if negative_to.is_none() {
                    let to = to.as_deref().unwrap_or(FIRST_NEGATIVE_ROW);
                    found.extend(store.scan(view, from, to, limit - found.len())?);
                }
                Ok(found)
            }
        }
    }

    /// Reads all rows from a store key on, and keeps the first `limit` that are in the range.
    fn filter(&self, store: &mut Store, view: View, from: &[u8], limit: usize) -> Flow<Vec<Pair>> {
        let rank = |bound: &Bound<Vec<u8>>| bound.as_ref().map(|key| self.order.rank(key));
        let ranks = (rank(&self.start), rank(&self.end));
        let mut from = from.to_vec();
        let mut found = Vec::new();
        loop {
            let page = store.scan(view, &from, AFTER_ROWS, PAGE)?;
            if page.is_empty() || found.len() / 2 > limit {
                self.order.sort(&mut found);
                found.truncate(limit);
            }
            let Some((last, _)) = page.last() else { return Ok(found) };
            from = [last, &[0][..]].concat();
            found.extend(page.into_iter().filter(|(key, _)| ranks.contains(&self.order.rank(key))));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::Json;

    use super::*;

    fn assert_ranges<K: Codec + Copy + PartialOrd + std::fmt::Debug>(sorted: &[K]) {
        let mut store = Store::in_memory(usize::MAX);
        let mut bounds = vec![Bound::Unbounded];
        for key in sorted {
            store.put(&keys::row(&encoded(key).unwrap().unwrap()), &[]).unwrap();
            bounds.extend([Bound::Included(*key), Bound::Excluded(*key)]);
        }
        for range in bounds.iter().flat_map(|start| bounds.iter().map(|end| (*start, *end))) {
            for limit in [1, 4, usize::MAX] {
                let rows = KeyRange::new(&range).unwrap().scan(&mut store, View::Current, limit);
                let found = rows.unwrap().into_iter().map(|row| K::decode(&row.0[1..]).unwrap());
                let expected = sorted.iter().copied().filter(|key| range.contains(key)).take(limit);
                assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{range:?}");
            }
        }
    }

    #[test]
    fn ranges_of_numbers_are_in_numeric_order() {
        assert_ranges(&[i64::MIN, -300, -1, 0, 3, i64::MAX]);
        assert_ranges(&[-2_i16, -1, 0, 256].map(Some));
        assert_ranges(&[0, 3, u32::MAX]);
        assert_ranges(&[f32::NEG_INFINITY, -2.5, -1.0, 0.0, 0.5, 7.0]);
        assert_ranges(&[-10_i64, -9, 0, 9, 10].map(Json));
        assert_ranges(&[-10.0_f64, -9.5, 9.0, 10.0, 1e30].map(Json));
    }
}
