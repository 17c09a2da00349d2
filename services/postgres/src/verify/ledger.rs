//! Matches the rows of a table and of its copy by key, in bounded memory: a grace hash join.
//!
//! Entries go to temporary files by the hash of their key, and keep their order there. A file whose
//! keys do not fit into memory is split again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use ottla_wire::base::HashMap;
use xxhash_rust::xxh3::xxh3_128;

const FILE_BITS: u32 = 6;
const MEMORY_BYTES: usize = 8 << 20;
/// A longer key is cut for display. Its hash covers all of it.
const LABEL_BYTES: usize = 200;
/// The most differences that are named for one table.
const MAX_EXAMPLES: usize = 100;

/// The hash of a column's value.
pub(super) type Digest = [u8; 8];
/// Stands for a large value that an event lacks. It keeps the column's earlier digest.
pub(super) const UNCHANGED: Digest = [0; 8];

#[derive(Clone, Copy)]
pub(super) enum Operation {
    /// The captured table has this row.
    Expect,
    /// The copy has one more row with this key.
    Add,
    /// The copy has one row fewer with this key.
    Remove,
    /// The copy has exactly this row for the key.
    Put,
    /// The copy has no row with this key.
    Delete,
    /// The row has changed while the two sides were read.
    Touch,
}

impl Operation {
    const ALL: [Self; 6] =
        [Self::Expect, Self::Add, Self::Remove, Self::Put, Self::Delete, Self::Touch];
}

struct Entry<'a> {
    operation: Operation,
    hash: u128,
    label: &'a [u8],
    digests: &'a [Digest],
}

#[derive(Default)]
struct Side {
    rows: u64,
    digests: Vec<Digest>,
}

#[derive(Default)]
struct Pair {
    label: Vec<u8>,
    expected: Side,
    actual: Side,
    is_touched: bool,
}

impl Pair {
    fn apply(&mut self, entry: &Entry<'_>) {
        let side = match entry.operation {
            Operation::Expect => &mut self.expected,
            _ => &mut self.actual,
        };
        match entry.operation {
            Operation::Expect | Operation::Add => side.rows += 1,
            // Retention may have deleted the record that added the row.
            Operation::Remove => side.rows = side.rows.saturating_sub(1),
            Operation::Put => side.rows = 1,
            Operation::Delete => *side = Side::default(),
            Operation::Touch => self.is_touched = true,
        }
        side.digests.resize(side.digests.len().max(entry.digests.len()), UNCHANGED);
        for (old, new) in side.digests.iter_mut().zip(entry.digests) {
            if *new != UNCHANGED {
                *old = *new;
            }
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Difference {
    Missing,
    Extra,
    /// The indexes of the digests that differ.
    Columns(Vec<usize>),
}

#[derive(Default)]
pub(super) struct Tally {
    /// The rows of the captured table.
    pub(super) rows: u64,
    /// The keys whose rows differ, without those that are `changing`.
    pub(super) different: u64,
    pub(super) changing: u64,
    pub(super) examples: BTreeMap<String, Difference>,
}

impl Tally {
    fn count(&mut self, pair: &Pair) {
        let Pair { expected, actual, .. } = pair;
        self.rows += expected.rows;
        let digests = expected.digests.iter().zip(&actual.digests).enumerate();
        let unequal =
            digests.filter(|(_, (expected, actual))| expected != actual && **actual != UNCHANGED);
        let columns = Vec::from_iter(unequal.map(|(index, _)| index));
        let difference = match actual.rows.cmp(&expected.rows) {
            std::cmp::Ordering::Less => Difference::Missing,
            std::cmp::Ordering::Greater => Difference::Extra,
            std::cmp::Ordering::Equal if columns.is_empty() => return,
            std::cmp::Ordering::Equal => Difference::Columns(columns),
        };
        if pair.is_touched {
            self.changing += 1;
            return;
        }
        self.different += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.insert(String::from_utf8_lossy(&pair.label).into_owned(), difference);
        }
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    files: BTreeMap<u8, BufWriter<File>>,
    /// The bits of the hash that earlier splits have used.
    shift: u32,
}

impl Ledger {
    pub(super) fn push(
        &mut self,
        operation: Operation,
        key: &[u8],
        digests: &[Digest],
    ) -> io::Result<()> {
        let label = &key[..key.len().min(LABEL_BYTES)];
        self.write(&Entry { operation, hash: xxh3_128(key), label, digests })
    }

    fn write(&mut self, entry: &Entry<'_>) -> io::Result<()> {
        use std::collections::btree_map::Entry::{Occupied, Vacant};
        let file = match self.files.entry((entry.hash >> self.shift) as u8 % (1 << FILE_BITS)) {
            Occupied(file) => file.into_mut(),
            Vacant(place) => {
                place.insert(BufWriter::with_capacity(32 << 10, tempfile::tempfile()?))
            }
        };
        // PostgreSQL allows 1600 columns.
        let [low, high] = (entry.digests.len() as u16).to_le_bytes();
        file.write_all(&[entry.operation as u8, entry.label.len() as u8, low, high])?;
        file.write_all(&entry.hash.to_le_bytes())?;
        file.write_all(entry.label)?;
        file.write_all(entry.digests.as_flattened())
    }

    /// Compares the two sides. More entries may follow.
    pub(super) fn tally(&mut self) -> io::Result<Tally> {
        let mut tally = Tally::default();
        self.join(&mut tally, MEMORY_BYTES).map(|()| tally)
    }

    fn join(&mut self, tally: &mut Tally, memory: usize) -> io::Result<()> {
        let mut pairs = HashMap::<u128, Pair>::default();
        for file in self.files.values_mut() {
            let mut used = 0;
            read(file, &mut |entry| {
                if used <= memory {
                    let pair = pairs.entry(entry.hash).or_insert_with(|| {
                        used += 2 * (size_of::<Pair>() + size_of_val(entry.digests))
                            + entry.label.len();
                        Pair { label: entry.label.to_vec(), ..Pair::default() }
                    });
                    pair.apply(entry);
                }
                Ok(())
            })?;
            if used <= memory {
                pairs.drain().for_each(|(_, pair)| tally.count(&pair));
            } else {
                pairs = HashMap::default();
                let mut parts = Self { shift: self.shift + FILE_BITS, ..Self::default() };
                read(file, &mut |entry| parts.write(entry))?;
                parts.join(tally, memory)?;
            }
        }
        Ok(())
    }
}

/// Visits all entries, which leaves the file's position at its end.
fn read(
    file: &mut BufWriter<File>,
    visit: &mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    file.rewind()?;
    let mut reader = BufReader::with_capacity(64 << 10, file.get_ref());
    let mut label = Vec::new();
    let mut digests = Vec::new();
    while !reader.fill_buf()?.is_empty() {
        let mut header = [0_u8; 20];
        reader.read_exact(&mut header)?;
        let [operation, label_bytes, low, high, hash @ ..] = header;
        label.resize(label_bytes.into(), 0);
        reader.read_exact(&mut label)?;
        digests.resize(u16::from_le_bytes([low, high]).into(), UNCHANGED);
        reader.read_exact(digests.as_flattened_mut())?;
        let operation =
            *Operation::ALL.get(usize::from(operation)).ok_or(io::ErrorKind::InvalidData)?;
        visit(&Entry {
            operation,
            hash: u128::from_le_bytes(hash),
            label: &label,
            digests: &digests,
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_does_not_depend_on_the_memory() {
        let mut ledger = Ledger::default();
        for key in (0..300).map(|it: u32| it.to_string()) {
            for operation in [Operation::Put, Operation::Expect] {
                ledger.push(operation, key.as_bytes(), &[[1; 8], [2; 8]]).unwrap();
            }
        }
        assert_eq!(ledger.tally().unwrap().different, 0);
        ledger.push(Operation::Put, b"1", &[UNCHANGED, [3; 8]]).unwrap();
        ledger.push(Operation::Delete, b"2", &[]).unwrap();
        ledger.push(Operation::Add, b"3", &[]).unwrap();
        ledger.push(Operation::Remove, b"4", &[]).unwrap();
        ledger.push(Operation::Touch, b"4", &[]).unwrap();
        for memory in [1000, MEMORY_BYTES] {
            let mut tally = Tally::default();
            ledger.join(&mut tally, memory).unwrap();
            assert_eq!([tally.rows, tally.different, tally.changing], [300, 3, 1]);
            let expected = [Difference::Columns(vec![1]), Difference::Missing, Difference::Extra];
            assert_eq!(Vec::from_iter(tally.examples.into_values()), expected);
        }
    }
}
