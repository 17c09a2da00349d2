//! The RNG and the hash function that were used to record the tests' expected values from the Java
//! client, kafka-clients 4.3, and metadata for tests.

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::TopicId;

use super::Metadata;

pub(super) const TOPIC_ID: TopicId = TopicId::from_u128(7);

/// Metadata with the topic `t`, each of whose partitions is led by the broker of its number.
pub(super) fn metadata_of(id: TopicId, partitions: i32) -> Metadata {
    let partitions = (0..partitions).map(|index| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(index.into())
    });
    let topic = MetadataResponseTopic::default()
        .with_name(Some(StrBytes::from_static_str("t").into()))
        .with_topic_id(id)
        .with_partitions(partitions.collect());
    let mut metadata = Metadata::default();
    metadata.update(&MetadataResponse::default().with_topics(vec![topic]), false);
    metadata
}

/// Knuth's linear congruential generator, which is easy to reproduce in Java.
pub(super) struct Lcg(pub(super) u64);

impl Lcg {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(0x14057B7EF767814F);
        self.0 >> 33
    }

    pub(super) fn below(&mut self, bound: u64) -> i32 {
        i32::try_from(self.next() % bound).unwrap()
    }
}

/// FNV-1a in 64 bits.
pub(super) struct Fnv(pub(super) u64);

impl Fnv {
    pub(super) fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    fn byte(&mut self, byte: u8) {
        self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    }

    pub(super) fn number(&mut self, number: i32) {
        number.to_be_bytes().into_iter().for_each(|byte| self.byte(byte));
    }

    pub(super) fn text(&mut self, text: &str) {
        text.bytes().for_each(|byte| self.byte(byte));
        self.byte(0xff);
    }
}
