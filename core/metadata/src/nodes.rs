//! The description of the nodes for `ottla cluster status`.

use ottla_wire::base::BrokerId;

use super::codec::{CodecError, Reader, Writer};
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::record_codec::{decode_records, encode_records};

/// The nodes of a cluster as one broker knows them, including those that Kafka's responses omit.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeDirectory {
    /// The voters of the metadata quorum.
    pub voters: Vec<BrokerId>,
    /// An image that holds only the registrations and the agreed topic defaults.
    pub registrations: MetadataImage,
}

impl NodeDirectory {
    /// The tagged field of DescribeCluster in which a request asks for the directory and the
    /// response carries it. It is an Ottla extension: far above Kafka's tags, but below 4,096,
    /// because our decoder takes a larger tag for an excessive count.
    pub const TAG: i32 = 1_000;

    /// Encodes `voters` and the registrations in `image`.
    #[must_use]
    pub fn encode(image: &MetadataImage, voters: &[BrokerId]) -> Vec<u8> {
        let mut writer = Writer::default();
        writer.list(voters, |writer, id| writer.i32(id.0));
        let registrations = image.brokers().map(|node| node.registration());
        let mut records: Vec<_> = registrations.map(MetadataRecord::RegisterBroker).collect();
        records.extend(MetadataImage::default().store_agreed_defaults(&image.agreed_defaults()));
        [writer.into_bytes(), encode_records(&records)].concat()
    }

    /// Decodes the result of [`encode`](Self::encode); `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let voters: Result<_, CodecError> = reader.list(|reader| reader.i32().map(BrokerId));
        let records = decode_records(reader.take(reader.remaining()).ok()?).ok()?;
        let registrations = MetadataImage::default().apply(&records).ok()?.0;
        Some(Self { voters: voters.ok()?, registrations })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, ids};

    #[test]
    fn a_directory_is_decoded_as_it_was_encoded() {
        let (registrations, voters) = (cluster(3), ids(&[1, 9]));
        let bytes = NodeDirectory::encode(&registrations, &voters);
        assert_eq!(NodeDirectory::decode(&bytes), Some(NodeDirectory { voters, registrations }));
        assert_eq!(NodeDirectory::decode(&bytes[..bytes.len() - 1]), None);
    }
}
