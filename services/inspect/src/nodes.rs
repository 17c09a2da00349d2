//! The registrations of all nodes, and what they tell of the nodes' roles.

use kafka_protocol::messages::DescribeClusterRequest;
use kafka_protocol::messages::describe_quorum_response::Node as Voter;
use ottla_client::{Admin, ClientError, Route};
use ottla_metadata::NodeDirectory;
use ottla_wire::base::BrokerId;

/// What is wrong with each of [`voters_without_controller_role`].
pub(crate) const NO_CONTROLLER_ROLE: &str =
    "is a quorum voter but runs without the controller role, which weakens the quorum";

/// The directory of the broker that `route` selects; `None` if it provides none, as Kafka does.
pub(crate) async fn directory(
    admin: &Admin,
    route: Route,
) -> Result<Option<NodeDirectory>, ClientError> {
    let request = DescribeClusterRequest::default()
        .with_unknown_tagged_field(NodeDirectory::TAG, bytes::Bytes::new());
    let fields = admin.ask(route, request).await?.unknown_tagged_fields;
    Ok(fields.get(&NodeDirectory::TAG).and_then(|bytes| NodeDirectory::decode(bytes)))
}

/// The running voters that have registered no controller listener. `described` are the voters'
/// addresses from DescribeQuorum, which a standalone broker leaves empty.
pub(crate) fn voters_without_controller_role(
    directory: &NodeDirectory,
    described: &[Voter],
) -> Vec<i32> {
    let Some(name) = described.iter().flat_map(|it| &it.listeners).next().map(|it| &it.name) else {
        return Vec::new();
    };
    let lacks_listener = |id: &&BrokerId| {
        // The responding broker may have another name for the listener.
        let own = described.iter().find(|it| it.node_id.0 == id.0);
        let port = own.and_then(|it| it.listeners.first()).map(|it| it.port);
        directory.registrations.broker(**id).is_some_and(|node| {
            let has_port = node.endpoints.iter().any(|it| Some(it.port) == port);
            !node.fenced && !has_port && node.endpoint(name.as_str()).is_none()
        })
    };
    directory.voters.iter().filter(lacks_listener).map(|id| id.0).collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_quorum_response::Listener;
    use kafka_protocol::protocol::StrBytes;
    use ottla_metadata::{BrokerEndpoint, MetadataImage, MetadataRecord, RegisterBrokerRecord};

    use super::*;

    fn registration(id: i32, listener: &str, port: u16, fenced: bool) -> MetadataRecord {
        let (name, host) = (listener.to_owned(), "host".to_owned());
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: BrokerId(id),
            endpoints: vec![BrokerEndpoint { name, host, port, security_protocol: 0 }],
            fenced,
            ..RegisterBrokerRecord::default()
        })
    }

    #[test]
    fn a_running_voter_without_a_controller_listener_is_found() {
        let records = [
            registration(1, "CONTROLLER", 19_093, false),
            registration(2, "RENAMED", 9_093, false),
            registration(3, "PLAINTEXT", 9_092, false),
            registration(4, "PLAINTEXT", 9_092, true),
            registration(5, "PLAINTEXT", 9_092, false),
        ];
        let registrations = MetadataImage::default().apply(&records).unwrap().0;
        let directory = NodeDirectory { voters: (1..=4).map(BrokerId).collect(), registrations };
        let name = StrBytes::from_static_str("CONTROLLER");
        let listener = Listener::default().with_name(name).with_port(9_093);
        let described = [1_i32, 2, 3].map(|id| {
            Voter::default().with_node_id(id.into()).with_listeners(vec![listener.clone()])
        });
        assert_eq!(voters_without_controller_role(&directory, &described), [3]);
        assert_eq!(voters_without_controller_role(&directory, &described[..2]), [3]);
        assert!(voters_without_controller_role(&directory, &[]).is_empty());
    }
}
