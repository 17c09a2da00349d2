//! The bytes of `ottla.journal`.
//!
//! The file has two halves of equal size. Each starts with a header block, and continues with
//! groups that start on a new block, so that a torn write cannot damage an earlier group.
//!
//! ```text
//! header:  crc | version | salt
//! group:   crc | length | salt | sequence | first live sequence | entry...
//! entry:   kind | topic | partition | segment base offset | ...
//!   records:  ... topic id | position | length | the bytes of the segment at that position
//!   forget:   no more. It voids the partition's earlier entries for the segments below that offset
//! ```
//!
//! The salt is a random number. Without it, the records of an overwritten group could pass for a
//! group themselves.

use bytes::BufMut;
use ottla_wire::base::fields::{FieldError, Reader};
use ottla_wire::base::{Offset, TopicId, TopicPartition};
use ottla_wire::record::crc32c;

/// The unit of a write: a page, and the physical sector of most disks.
pub(super) const BLOCK: usize = 4096;

const VERSION: i32 = 1;
const CRC_BYTES: usize = 4;
const HEADER_BYTES: usize = 16;
pub(super) const GROUP_HEADER_BYTES: usize = 32;
/// The size of an entry of records, apart from the topic's name and the records.
const RECORDS_OVERHEAD: usize = 39;

const RECORDS: i8 = 1;
const FORGET: i8 = 2;

/// Puts the checksum of the rest of `bytes` at their start, and pads them to whole blocks.
fn seal(mut bytes: Vec<u8>) -> Vec<u8> {
    let (mut crc, rest) = bytes.split_at_mut(CRC_BYTES);
    crc.put_u32(crc32c(rest));
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    bytes
}

/// A reader of what follows the checksum of the first `len` bytes, if that matches.
fn verified(bytes: &[u8], len: usize) -> Option<Reader<'_>> {
    let (crc, rest) = bytes.get(..len)?.split_first_chunk()?;
    (u32::from_be_bytes(*crc) == crc32c(rest)).then(|| Reader::classic(rest))
}

pub(super) fn encode_header(salt: i64) -> Vec<u8> {
    let mut header = vec![0; CRC_BYTES];
    header.put_i32(VERSION);
    header.put_i64(salt);
    seal(header)
}

/// Returns the salt from the header at the start of `half`, unless that is damaged.
pub(super) fn decode_header(half: &[u8]) -> Option<i64> {
    let mut header = verified(half, HEADER_BYTES)?;
    (header.i32().ok()? == VERSION).then(|| header.i64().ok())?
}

/// What a group says about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupHeader {
    pub(super) salt: i64,
    pub(super) sequence: i64,
    /// The oldest group whose records may not be synced in their segments.
    pub(super) first_live: i64,
}

/// Where the records of an entry belong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) base_offset: Offset,
    pub(super) position: u32,
}

impl Place {
    /// The size of an entry with `len` bytes of records.
    pub(super) fn entry_size(&self, len: usize) -> usize {
        RECORDS_OVERHEAD + self.partition.topic.len() + len
    }
}

/// A group that is being put together.
pub(super) struct GroupBuilder(Vec<u8>);

impl GroupBuilder {
    /// Starts a group that is expected to have `size` bytes.
    pub(super) fn with_capacity(size: usize) -> Self {
        let mut bytes = Vec::with_capacity(size.next_multiple_of(BLOCK));
        bytes.resize(GROUP_HEADER_BYTES, 0);
        Self(bytes)
    }

    /// Adds an entry of `len` bytes, which `read` fills. If that fails, no entry is added.
    pub(super) fn add_records<E>(
        &mut self,
        place: &Place,
        len: u32,
        read: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.0.len();
        self.begin_entry(RECORDS, &place.partition, place.base_offset);
        self.0.put_slice(place.topic_id.as_bytes());
        self.0.put_u32(place.position);
        self.0.put_u32(len);
        let records_start = self.0.len();
        self.0.resize(records_start + len as usize, 0);
        debug_assert_eq!(self.0.len() - start, place.entry_size(len as usize));
        read(self.0.split_at_mut(records_start).1).inspect_err(|_| self.0.truncate(start))
    }

    pub(super) fn add_forget(&mut self, partition: &TopicPartition, below: Offset) {
        self.begin_entry(FORGET, partition, below);
    }

    fn begin_entry(&mut self, kind: i8, partition: &TopicPartition, offset: Offset) {
        self.0.put_i8(kind);
        self.0.put_u16(u16::try_from(partition.topic.len()).expect("a topic's name is short"));
        self.0.put_slice(partition.topic.as_bytes());
        self.0.put_i32(partition.partition);
        self.0.put_i64(offset.0);
    }

    /// Returns the blocks to write.
    pub(super) fn finish(mut self, header: GroupHeader) -> Vec<u8> {
        let len = u32::try_from(self.0.len()).expect("a group is smaller than the journal");
        let mut fields = self.0.split_at_mut(CRC_BYTES).1;
        fields.put_u32(len);
        fields.put_i64(header.salt);
        fields.put_i64(header.sequence);
        fields.put_i64(header.first_live);
        seal(self.0)
    }
}

/// An intact group.
pub(super) struct Group<'a> {
    pub(super) header: GroupHeader,
    entries: Reader<'a>,
}

pub(super) enum Entry<'a> {
    Records(Place, &'a [u8]),
    Forget { partition: TopicPartition, below: Offset },
}

impl<'a> Group<'a> {
    /// Returns the group at the start of `bytes`, if there is an intact one.
    pub(super) fn decode(bytes: &'a [u8], salt: i64) -> Option<Self> {
        let mut unverified = Reader::<FieldError>::classic(bytes.get(CRC_BYTES..)?);
        let len = usize::try_from(unverified.i32().ok()?).ok()?;
        if unverified.i64().ok()? != salt {
            return None;
        }
        let mut fields = verified(bytes, len)?;
        fields.take(size_of::<u32>() + size_of::<i64>()).ok()?;
        let (sequence, first_live) = (fields.i64().ok()?, fields.i64().ok()?);
        Some(Self { header: GroupHeader { salt, sequence, first_live }, entries: fields })
    }

    pub(super) fn entries(mut self) -> impl Iterator<Item = Entry<'a>> {
        std::iter::from_fn(move || decode_entry(&mut self.entries))
    }
}

fn decode_entry<'a>(fields: &mut Reader<'a>) -> Option<Entry<'a>> {
    let kind = fields.i8().ok()?;
    let partition = TopicPartition::new(fields.text().ok()??, fields.i32().ok()?);
    let offset = Offset(fields.i64().ok()?);
    if kind == FORGET {
        return Some(Entry::Forget { partition, below: offset });
    }
    let (topic_id, position) = (fields.uuid().ok()?, fields.i32().ok()?.cast_unsigned());
    let len = fields.length().ok()??;
    let place = Place { partition, topic_id, base_offset: offset, position };
    Some(Entry::Records(place, fields.take(len).ok()?))
}
