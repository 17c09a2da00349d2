//! Recognises which of the common partitioners has placed the keys of a topic. Streams checks its
//! input with it, and the commands and the HTTP API write a key where it already lies.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

/// Maps a key and a partition count to a partition.
pub type Partitioner = fn(&[u8], i32) -> i32;

/// A set of indexes into [`known`].
pub(crate) type Partitioners = u8;
pub(crate) const JAVA: Partitioners = 0b001;
pub(crate) const ALL: Partitioners = 0b111;

/// This many different keys do not follow a partitioner by chance.
const CONCLUSIVE: u32 = 32;

/// The common partitioners. Java's is in the client.
pub(crate) fn known(java: Partitioner) -> [Partitioner; 3] {
    [java, crc32, fnv1a]
}

/// The default of librdkafka.
#[must_use]
pub fn crc32(key: &[u8], partitions: i32) -> i32 {
    (crc_fast::crc32_iso_hdlc(key) % partitions.cast_unsigned()).cast_signed()
}

/// The default of Sarama.
#[must_use]
pub fn fnv1a(key: &[u8], partitions: i32) -> i32 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    (key.iter().fold(0x811c_9dc5, add).cast_signed() % partitions).abs()
}

/// Stands for a key within this process.
#[inline]
#[must_use]
pub fn key_hash(key: &[u8]) -> u64 {
    FixedState::default().hash_one(key)
}

/// A lower bound of the number of different keys.
#[derive(Clone, Copy, Default)]
pub(crate) struct DistinctKeys(u64);

impl DistinctKeys {
    /// Adds the hash of a key, and returns whether the number is conclusive.
    pub(crate) fn add(&mut self, hash: u64) -> bool {
        self.0 |= 1 << (hash >> 58);
        self.0.count_ones() >= CONCLUSIVE
    }
}

/// What the keys of one topic have shown.
#[derive(Clone, Copy)]
pub struct Recognition {
    partitioners: [Partitioner; 3],
    partitions: i32,
    /// The partitioners that all keys have followed.
    pub(crate) followed: Partitioners,
    /// Those that a conclusive number of keys followed, even if later keys did not.
    pub(crate) established: Partitioners,
    keys: DistinctKeys,
}

impl Recognition {
    /// Starts without evidence.
    #[must_use]
    pub fn new(partitions: i32, java: Partitioner) -> Self {
        let keys = DistinctKeys::default();
        Self { partitioners: known(java), partitions, followed: ALL, established: 0, keys }
    }

    /// Notes where a key lies, and returns its hash. An empty key is ignored, because librdkafka
    /// takes it for none.
    #[inline]
    pub fn note(&mut self, partition: i32, key: &[u8]) -> Option<u64> {
        if key.is_empty() {
            return None;
        }
        let hash = key_hash(key);
        for (index, place) in self.partitioners.iter().enumerate() {
            if self.followed & (1 << index) != 0 && place(key, self.partitions) != partition {
                self.followed &= !(1 << index);
            }
        }
        if self.followed != 0 && self.keys.add(hash) {
            self.established = self.followed;
        }
        Some(hash)
    }

    /// A partitioner that all keys have followed. Java's comes first.
    #[must_use]
    pub fn partitioner(&self) -> Option<Partitioner> {
        self.partitioners.get(self.followed.trailing_zeros() as usize).copied()
    }

    /// Whether so many keys have followed [`Self::partitioner`] that others will too.
    #[must_use]
    pub fn is_conclusive(&self) -> bool {
        self.followed & self.established != 0
    }
}
