//! AlterClientQuotas (key 49), versions 0–1: sets and removes quotas (KIP-546). Version 1 is
//! flexible.

use std::sync::Arc;

use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_metadata::quota::read_quota_alteration;
use ottla_metadata::{ApiError, ClientQuotaRecord};

use super::Request;
use super::admin::{DEFAULT_TIMEOUT_MS, code, message, request_timeout};

/// Applies the valid entries, and responds once this broker enforces them.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<AlterClientQuotasRequest>() else { return };
    let requested: Vec<_> = body.entries.iter().map(read_quota_alteration).collect();
    ottla_runtime::spawn(async move {
        let valid: Arc<[_]> = requested.iter().flatten().flatten().cloned().collect();
        let limit = request_timeout(DEFAULT_TIMEOUT_MS);
        let outcome = request.node.controller.alter_quotas(&valid, body.validate_only, limit).await;
        if outcome.is_ok() && !body.validate_only {
            request.requester().changed_access("quotas changed", valid.iter().map(describe));
        }
        let errors = requested.into_iter().map(|entry| entry.err().or(outcome.clone().err()));
        respond(request, body, errors);
    });
}

/// Formats a change for the log.
fn describe(change: &ClientQuotaRecord) -> String {
    let parts = change.entity.iter();
    let parts =
        parts.map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("default")));
    let value = if change.remove { "none".to_owned() } else { change.value.to_string() };
    format!("{} {}={value}", Vec::from_iter(parts).join(" "), change.key)
}

/// Responds with one of `errors` for each entry.
pub(super) fn respond(
    request: Request,
    body: AlterClientQuotasRequest,
    errors: impl Iterator<Item = Option<ApiError>>,
) {
    let entries = body.entries.into_iter().zip(errors).map(|(entry, error)| {
        let parts = entry.entity.into_iter().map(|part| {
            let entity = EntityData::default().with_entity_type(part.entity_type);
            entity.with_entity_name(part.entity_name)
        });
        EntryData::default()
            .with_error_code(code(error.as_ref()))
            .with_error_message(message(error))
            .with_entity(parts.collect())
    });
    request.respond(&AlterClientQuotasResponse::default().with_entries(entries.collect()));
}
