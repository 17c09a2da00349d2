//! Tests of the automatic and the requested rise of the metadata level, and of its encoding.

use kafka_protocol::error::ResponseError;

use super::*;
use crate::testing::{broker, ids};
use crate::{
    CodecError, FeatureUpdate, FeatureUpdates, UpgradeType, decode_records, encode_records,
    register_broker, update_features,
};

fn upgraded(id: i32) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id: BrokerId(id),
        features: RegisterBrokerRecord::features_of_this_build(),
        ..RegisterBrokerRecord::default()
    }
}

/// A node of the previous release.
fn previous(id: i32) -> RegisterBrokerRecord {
    let features = vec![(METADATA_LEVEL_FEATURE.to_owned(), 1, MetadataLevel::FLOOR.0)];
    RegisterBrokerRecord { features, ..upgraded(id) }
}

/// An image at the floor with the upgraded nodes 1 and 2, followed by `records`.
fn image_with(records: &[MetadataRecord]) -> MetadataImage {
    let nodes = [1, 2].map(|id| MetadataRecord::RegisterBroker(upgraded(id)));
    let first = [&nodes[..], &[MetadataLevel::FLOOR.record()]].concat();
    MetadataImage::default().apply(first.iter().chain(records)).unwrap().0
}

fn request(name: &str, level: i16, upgrade_type: UpgradeType) -> FeatureUpdates {
    let update = FeatureUpdate { name: name.to_owned(), level, upgrade_type };
    FeatureUpdates { updates: vec![update], validate_only: false }
}

#[test]
fn the_level_rises_when_every_node_and_voter_supports_it() {
    let upgrade = |image: &MetadataImage, voters: &[i32]| {
        upgrade_level(image, &ids(voters), MetadataLevel::LATEST)
    };
    let latest = [MetadataLevel::LATEST.record()];
    assert_eq!(upgrade(&MetadataImage::default(), &[]), []);
    assert_eq!(upgrade(&image_with(&[]), &[1, 2]), latest);
    assert_eq!(upgrade(&image_with(&[]), &[1, 2, 3]), [], "3 is not registered");
    assert_eq!(upgrade(&image_with(&latest), &[]), []);

    let fenced = RegisterBrokerRecord { fenced: true, ..previous(3) };
    for node in [previous(3), fenced, previous(3).controller_only()] {
        let mixed = image_with(&[MetadataRecord::RegisterBroker(node)]);
        assert_eq!(upgrade(&mixed, &[1]), []);
        let removal = MetadataRecord::UnregisterBroker { broker_id: BrokerId(3), broker_epoch: 0 };
        assert_eq!(upgrade(&mixed.apply([&removal]).unwrap().0, &[1]), latest);
    }
}

#[test]
fn a_new_cluster_gets_the_highest_level_that_all_of_its_voters_read() {
    let start = |image: &MetadataImage, node| {
        let image = image.apply(&register_broker(image, node, false, 1)).unwrap().0;
        image.apply(&finish_forming(&image, &ids(&[1, 2]), MetadataLevel::LATEST)).unwrap().0
    };
    let state = |image: &MetadataImage| (image.metadata_level(), image.is_forming());
    let first = start(&MetadataImage::default(), upgraded(1));
    assert_eq!(state(&first), (MetadataLevel::FLOOR, true));
    assert_eq!(state(&start(&first, upgraded(2))), (MetadataLevel::LATEST, false));
    assert_eq!(state(&start(&first, previous(2))), (MetadataLevel::FLOOR, false));
}

#[test]
fn a_registration_tells_the_software_version() {
    let image = image_with(&[broker(3, None)]);
    let version = |id| image.broker(BrokerId(id)).unwrap().software_version();
    assert_eq!((version(1), version(3)), (Some(env!("CARGO_PKG_VERSION")), None));
}

#[test]
fn a_requested_upgrade_is_written_unless_it_is_only_validated() {
    let mut upgrade = request(METADATA_LEVEL_FEATURE, 10, UpgradeType::Upgrade);
    let decision = update_features(&image_with(&[]), &[], &upgrade);
    assert_eq!((decision.records, decision.response), (vec![MetadataLevel(10).record()], Ok(())));
    let repeated = update_features(&image_with(&[MetadataLevel(10).record()]), &[], &upgrade);
    assert_eq!((repeated.records, repeated.response), (Vec::new(), Ok(())));
    upgrade.validate_only = true;
    let validated = update_features(&image_with(&[]), &[], &upgrade);
    assert_eq!((validated.records, validated.response), (Vec::new(), Ok(())));
}

#[test]
fn unsafe_updates_are_rejected_with_the_reason() {
    use UpgradeType::{Downgrade, Unknown, Upgrade};
    let (mixed, raised) = (
        image_with(&[MetadataRecord::RegisterBroker(previous(3))]),
        image_with(&[MetadataLevel(10).record()]),
    );
    let level = |level, upgrade_type| request(METADATA_LEVEL_FEATURE, level, upgrade_type);
    let mut partly_valid = level(10, Upgrade);
    partly_valid.updates.extend(request("nope", 1, Upgrade).updates);
    for (image, request, reason) in [
        (&mixed, level(10, Upgrade), "not supported by node 3;"),
        (&mixed, level(10, Downgrade), "not a downgrade"),
        (&raised, level(9, Downgrade), "restore a backup"),
        (&raised, level(9, Upgrade), "restore a backup"),
        (&raised, level(0, Downgrade), "cannot be disabled"),
        (&raised, level(-1, Downgrade), "supports levels"),
        (&raised, level(i16::MAX, Upgrade), "supports levels"),
        (&raised, level(10, Unknown), "unknown upgrade type"),
        (&raised, request("metadata.version", 29, Downgrade), "is always 33"),
        (&raised, request("transaction.version", 1, Downgrade), "is always 2"),
        (&image_with(&[]), partly_valid, "the known features are"),
    ] {
        let decision = update_features(image, &[], &request);
        let error = decision.response.unwrap_err();
        assert_eq!(error.code, ResponseError::InvalidUpdateVersion);
        assert!(error.to_string().contains(reason), "{error}");
        assert_eq!(decision.records, []);
    }
}

#[test]
fn a_build_cannot_decode_a_level_above_its_own() {
    let latest = [MetadataLevel::LATEST.record()];
    let bytes = encode_records(&latest);
    assert_eq!(decode_records(&bytes).unwrap(), latest);
    assert_eq!(bytes[..3], [1, 12, 1], "the first release reads only version 0 of record 12");

    let next = MetadataLevel(MetadataLevel::LATEST.0 + 1);
    let error = decode_records(&encode_records(&[next.record()])).unwrap_err();
    assert_eq!(error, CodecError::UnsupportedLevel(next));
}
