//! Tests of the automatic and the requested rise of the metadata level, and of its encoding.

use kafka_protocol::error::ResponseError;

use super::*;
use crate::testing::{broker, ids};
use crate::{
    CodecError, FeatureUpdate, FeatureUpdates, UpgradeType, decode_records, encode_records,
    update_features,
};

fn upgraded(id: i32) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id: BrokerId(id),
        features: RegisterBrokerRecord::features_of_this_build(),
        ..RegisterBrokerRecord::default()
    }
}

/// An image with the upgraded nodes 1 and 2, followed by `records`.
fn image_with(records: &[MetadataRecord]) -> MetadataImage {
    let first = [1, 2].map(|id| MetadataRecord::RegisterBroker(upgraded(id)));
    MetadataImage::default().apply(first.iter().chain(records)).unwrap().0
}

fn request(name: &str, level: i16, upgrade_type: UpgradeType) -> FeatureUpdates {
    let update = FeatureUpdate { name: name.to_owned(), level, upgrade_type };
    FeatureUpdates { updates: vec![update], validate_only: false }
}

#[test]
fn the_level_rises_when_every_node_and_voter_supports_it() {
    let latest = Some(MetadataLevel::LATEST.record());
    assert_eq!(upgrade_level(&MetadataImage::default(), &[]), None);
    assert_eq!(upgrade_level(&image_with(&[]), &ids(&[1, 2])), latest);
    assert_eq!(upgrade_level(&image_with(&[]), &ids(&[1, 2, 3])), None, "3 is not registered");
    assert_eq!(upgrade_level(&image_with(&[MetadataLevel::LATEST.record()]), &[]), None);

    let old = RegisterBrokerRecord { features: Vec::new(), ..upgraded(3) };
    let fenced = RegisterBrokerRecord { fenced: true, ..old.clone() };
    for node in [old.clone(), fenced, old.controller_only()] {
        let node = MetadataRecord::RegisterBroker(node);
        let mixed = image_with(&[node]);
        assert_eq!(upgrade_level(&mixed, &ids(&[1])), None);
        let removal = MetadataRecord::UnregisterBroker { broker_id: BrokerId(3), broker_epoch: 0 };
        assert_eq!(upgrade_level(&mixed.apply([&removal]).unwrap().0, &ids(&[1])), latest);
    }
}

#[test]
fn transactions_start_when_the_last_node_supports_them() {
    let version = |image: &MetadataImage| image.versioned_features().map(|it| it.finalized)[7];
    let features = vec![(METADATA_LEVEL_FEATURE.to_owned(), 1, 2)];
    let behind = MetadataRecord::RegisterBroker(RegisterBrokerRecord { features, ..upgraded(3) });
    for (records, expected) in [(vec![behind], 0), (Vec::new(), 2)] {
        let image = image_with(&records);
        let image = image.apply([&upgrade_level(&image, &[]).unwrap()]).unwrap().0;
        assert_eq!((version(&image), image.supports_transactions()), (expected, expected == 2));
    }
}

#[test]
fn a_registration_tells_the_software_version() {
    let image = image_with(&[broker(3, None)]);
    let version = |id| image.broker(BrokerId(id)).unwrap().software_version();
    assert_eq!((version(1), version(3)), (Some(env!("CARGO_PKG_VERSION")), None));
}

#[test]
fn a_requested_upgrade_is_written_unless_it_is_only_validated() {
    let mut upgrade = request(METADATA_LEVEL_FEATURE, 2, UpgradeType::Upgrade);
    let decision = update_features(&image_with(&[]), &[], &upgrade);
    assert_eq!((decision.records, decision.response), (vec![MetadataLevel(2).record()], Ok(())));
    let repeated = update_features(&image_with(&[MetadataLevel(2).record()]), &[], &upgrade);
    assert_eq!((repeated.records, repeated.response), (Vec::new(), Ok(())));
    upgrade.validate_only = true;
    let validated = update_features(&image_with(&[]), &[], &upgrade);
    assert_eq!((validated.records, validated.response), (Vec::new(), Ok(())));
}

#[test]
fn unsafe_updates_are_rejected_with_the_reason() {
    use UpgradeType::{Downgrade, Unknown, Upgrade};
    let (mixed, raised) =
        (image_with(&[broker(3, None)]), image_with(&[MetadataLevel(2).record()]));
    let level = |level, upgrade_type| request(METADATA_LEVEL_FEATURE, level, upgrade_type);
    let mut partly_valid = level(2, Upgrade);
    partly_valid.updates.extend(request("nope", 1, Upgrade).updates);
    for (image, request, reason) in [
        (&mixed, level(2, Upgrade), "not supported by node 3;"),
        (&mixed, level(2, Downgrade), "not a downgrade"),
        (&raised, level(1, Downgrade), "restore a backup"),
        (&raised, level(1, Upgrade), "restore a backup"),
        (&raised, level(0, Downgrade), "cannot be disabled"),
        (&raised, level(-1, Downgrade), "supports levels"),
        (&raised, level(i16::MAX, Upgrade), "supports levels"),
        (&raised, level(2, Unknown), "unknown upgrade type"),
        (&raised, request("metadata.version", 29, Downgrade), "supports levels 30 to 30"),
        (&raised, request("transaction.version", 2, Upgrade), "is at least 3"),
        (&raised, request("share.version", 1, Upgrade), "is at least 5"),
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
