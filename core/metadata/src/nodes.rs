//! The roles of registered nodes, and the description of the nodes for `ottla cluster status`.

use ottla_wire::base::BrokerId;

use super::codec::{CodecError, Reader, Writer};
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::record_codec::{decode_records, encode_records};

/// Returns the records that mark the controller-only nodes which the first release registered as
/// fenced brokers. Such a node has no listener but the one named `controller_listener`.
#[must_use]
pub fn mark_controller_only_nodes(
    image: &MetadataImage,
    controller_listener: &str,
) -> Vec<MetadataRecord> {
    let unmarked = image.brokers().filter(|node| {
        node.fenced
            && node.has_broker_role()
            && matches!(&node.endpoints[..], [only] if only.name == controller_listener)
    });
    unmarked
        .map(|node| MetadataRecord::RegisterBroker(node.registration().controller_only()))
        .collect()
}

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
    /// because our decoder, also in the first release, takes a larger tag for an excessive count.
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
    use crate::assignment::validate_manual;
    use crate::placement::Placer;
    use crate::testing::{FixedRng, cluster, ids};
    use crate::{BrokerEndpoint, RegisterBrokerRecord};

    /// A fenced node as the first release registers it.
    fn fenced(id: i32, listeners: &[&str]) -> MetadataRecord {
        let endpoints = listeners.iter().map(|name| BrokerEndpoint {
            name: (*name).to_owned(),
            host: "host".to_owned(),
            port: 1,
            security_protocol: 0,
        });
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: BrokerId(id),
            broker_epoch: 5,
            endpoints: endpoints.collect(),
            fenced: true,
            ..RegisterBrokerRecord::default()
        })
    }

    #[test]
    fn a_controller_of_the_first_release_gets_no_replicas_once_it_is_marked() {
        let nodes = [fenced(2, &["CLIENT"]), fenced(3, &["CLIENT", "RAFT"]), fenced(9, &["RAFT"])];
        let image = cluster(1).apply(&nodes).unwrap().0;
        let image = image.apply(&mark_controller_only_nodes(&image, "RAFT")).unwrap().0;
        assert_eq!(mark_controller_only_nodes(&image, "RAFT"), []);
        assert_eq!(image.broker(BrokerId(9)).unwrap().epoch, 5);

        assert!(validate_manual(&image, &ids(&[1, 2, 3]), None).is_ok());
        assert!(validate_manual(&image, &ids(&[1, 9]), None).is_err());
        let rng = &mut FixedRng::default();
        let mut placer = Placer::new(&image, rng);
        assert!(!placer.place(3, rng).unwrap().contains(&BrokerId(9)));
        assert!(placer.place(4, rng).is_err());
    }

    #[test]
    fn a_directory_is_decoded_as_it_was_encoded() {
        let (registrations, voters) = (cluster(3), ids(&[1, 9]));
        let bytes = NodeDirectory::encode(&registrations, &voters);
        assert_eq!(NodeDirectory::decode(&bytes), Some(NodeDirectory { voters, registrations }));
        assert_eq!(NodeDirectory::decode(&bytes[..bytes.len() - 1]), None);
    }
}
