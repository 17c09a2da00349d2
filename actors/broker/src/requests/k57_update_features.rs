//! UpdateFeatures (key 57), versions 0–2: changes the finalized levels of features (KIP-584).
//!
//! | version | added |
//! |---|---|
//! | 1 | upgrade type instead of a downgrade flag; validation only (KIP-778) |
//! | 2 | no result per feature (KIP-1022) |

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_metadata::{FeatureUpdate, FeatureUpdates, UpgradeType};

use super::Request;
use super::admin::{message, request_timeout};

/// Applies all updates of the request, or none.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<UpdateFeaturesRequest>() else { return };
    ottla_runtime::spawn(async move {
        let updates = body.feature_updates.iter().map(read_update).collect();
        let updates = FeatureUpdates { updates, validate_only: body.validate_only };
        let limit = request_timeout(body.timeout_ms);
        let response = UpdateFeaturesResponse::default();
        let response = match request.node.controller.update_features(updates, limit).await {
            Ok(()) => {
                let results = body.feature_updates.into_iter().map(|update| {
                    let result = UpdatableFeatureResult::default().with_feature(update.feature);
                    result.with_error_message(None)
                });
                response.with_error_message(None).with_results(results.collect())
            }
            Err(error) => {
                response.with_error_code(error.code.code()).with_error_message(message(Some(error)))
            }
        };
        request.respond(&response);
    });
}

fn read_update(update: &FeatureUpdateKey) -> FeatureUpdate {
    // Version 0 has only the flag and leaves the type at its default, 1.
    let upgrade_type = match update.upgrade_type {
        1 if !update.allow_downgrade => UpgradeType::Upgrade,
        1..=3 => UpgradeType::Downgrade,
        _ => UpgradeType::Unknown,
    };
    FeatureUpdate {
        name: update.feature.to_string(),
        level: update.max_version_level,
        upgrade_type,
    }
}
