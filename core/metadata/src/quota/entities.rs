//! The entities that have quotas: users, client ids and pairs of both, each by name or by default.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntryData, OpData};

use crate::image::QuotaEntity;
use crate::{ApiError, ClientQuotaRecord, Decision, MetadataImage, MetadataRecord};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The most quotas that one request may change, and the most bytes of their entities' names.
const MAX_CHANGES: usize = 10_000;
const MAX_TEXT_BYTES: usize = 8 << 20;

/// The quotas of one entity, by key.
pub type QuotaValues = BTreeMap<String, f64>;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QuotaKind {
    /// The bytes of produce requests per second.
    Produce,
    /// The bytes of fetched records per second.
    Fetch,
    /// The percentage of one thread's time.
    Request,
    /// The partitions that are created or deleted per second.
    Mutation,
}

impl QuotaKind {
    /// Every kind, in the order of declaration.
    pub const ALL: [Self; 4] = [Self::Produce, Self::Fetch, Self::Request, Self::Mutation];

    /// The quota's key.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
        }
    }
}

/// The quota that applies to a client. Clients with equal `user` and `client_id` share it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClientQuota<'a> {
    /// The limit, above 0.
    pub value: f64,
    /// The client's user, unless the quota's entity is only a client id.
    pub user: Option<&'a str>,
    /// The client's id, unless the quota's entity is only a user.
    pub client_id: Option<&'a str>,
}

impl MetadataImage {
    /// Finds the most specific quota of a client: the user counts before the client id, and a name
    /// before the default.
    #[must_use]
    pub fn quota_of<'a>(
        &self,
        kind: QuotaKind,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<ClientQuota<'a>> {
        let choices = |kind: &str, name: &str| {
            [Some((kind.to_owned(), Some(name.to_owned()))), Some((kind.to_owned(), None)), None]
        };
        let clients = choices(CLIENT_ID, client_id);
        choices(USER, user).iter().find_map(|of_user| {
            clients.iter().find_map(|of_client| {
                let entity: QuotaEntity = of_client.iter().chain(of_user).cloned().collect();
                let value = *self.quotas().get(&entity)?.get(kind.key()).filter(|it| **it > 0.0)?;
                let (user, client_id) =
                    (of_user.as_ref().map(|_| user), of_client.as_ref().map(|_| client_id));
                Some(ClientQuota { value, user, client_id })
            })
        })
    }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(ResponseError::InvalidRequest, text))
}

/// Checks that the entity types are known, distinct and may be combined.
fn check_types<'a>(
    types: impl Iterator<Item = &'a str>,
    unknown: ResponseError,
) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    for kind in types {
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let code = if kind.is_empty() { ResponseError::InvalidRequest } else { unknown };
            let text = format!("unknown entity type '{kind}': expected {USER} or {CLIENT_ID}");
            return Err(ApiError::new(code, text));
        }
        if !seen.insert(kind) {
            return invalid(format!("the entity type {kind} appears twice"));
        }
    }
    match seen.contains(IP) && seen.len() > 1 {
        true => invalid("an ip cannot be combined with a user or a client id"),
        false => Ok(()),
    }
}

fn check_operation(operation: &OpData, is_ip: bool) -> Result<(), ApiError> {
    let OpData { key, value, remove, .. } = operation;
    let key = key.as_str();
    let kind = QuotaKind::ALL.into_iter().find(|kind| kind.key() == key);
    match kind {
        // A directory that was imported from Kafka may have such a quota.
        _ if is_ip && *remove && key == "connection_creation_rate" => Ok(()),
        _ if is_ip => invalid("Ottla does not limit connection rates: use max.connections.per.ip"),
        None => {
            let known = QuotaKind::ALL.map(QuotaKind::key).join(", ");
            invalid(format!("unknown quota {key}: expected one of {known}"))
        }
        Some(_) if *remove => Ok(()),
        Some(_) if !value.is_finite() || *value <= 0.0 => invalid(format!("{key} must be above 0")),
        Some(QuotaKind::Produce | QuotaKind::Fetch)
            if value.fract() != 0.0 || *value > i64::MAX as f64 =>
        {
            invalid(format!("{key} must be a whole number of at most 63 bits"))
        }
        Some(_) => Ok(()),
    }
}

/// Validates one entry of an AlterClientQuotas request, and returns its changes.
pub fn read_quota_alteration(entry: &EntryData) -> Result<Vec<ClientQuotaRecord>, ApiError> {
    let types = || entry.entity.iter().map(|part| part.entity_type.as_str());
    check_types(types(), ResponseError::InvalidRequest)?;
    if entry.entity.is_empty() {
        return invalid("the entity names neither a user nor a client id");
    }
    // No login has an empty name, but earlier releases stored such quotas, which must be removable.
    let has_empty_user = entry
        .entity
        .iter()
        .any(|part| part.entity_type.as_str() == USER && part.entity_name.as_deref() == Some(""));
    if has_empty_user && entry.ops.iter().any(|it| !it.remove) {
        return invalid("the user's name is empty: give a name, or none for the default quota");
    }
    let entity = entry.entity.iter().map(|part| {
        (part.entity_type.to_string(), part.entity_name.as_ref().map(ToString::to_string))
    });
    let (entity, mut seen): (QuotaEntity, _) = (entity.collect(), BTreeSet::new());
    let changes = entry.ops.iter().map(|operation| {
        check_operation(operation, types().any(|kind| kind == IP))?;
        let OpData { key, value, remove, .. } = operation;
        if !seen.insert(key.as_str()) {
            return invalid(format!("the quota {key} appears twice"));
        }
        let (entity, value) = (entity.clone(), if *remove { 0.0 } else { *value });
        Ok(ClientQuotaRecord { entity, key: key.to_string(), value, remove: *remove })
    });
    changes.collect()
}

/// Applies validated changes, all or none.
#[must_use]
pub fn alter_quotas(
    changes: &[ClientQuotaRecord],
    validate_only: bool,
) -> Decision<Result<(), ApiError>> {
    let names = changes.iter().flat_map(|it| &it.entity).filter_map(|(_, name)| name.as_ref());
    let is_large =
        changes.len() > MAX_CHANGES || names.map(String::len).sum::<usize>() > MAX_TEXT_BYTES;
    let response = match is_large {
        true => invalid("too many quota changes for one request: split it"),
        false => Ok(()),
    };
    let written = changes.iter().filter(|_| response.is_ok() && !validate_only);
    Decision { records: written.cloned().map(MetadataRecord::ClientQuota).collect(), response }
}

/// The entities that a DescribeClientQuotas request selects, with their quotas.
pub fn describe_quotas<'a>(
    image: &'a MetadataImage,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<(&'a QuotaEntity, &'a QuotaValues)>, ApiError> {
    const EXACT: i8 = 0;
    const DEFAULT: i8 = 1;
    const SPECIFIED: i8 = 2;
    let components = &request.components;
    let types = components.iter().map(|it| it.entity_type.as_str());
    check_types(types, ResponseError::UnsupportedVersion)?;
    for component in components {
        match (component.match_type, &component._match) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => {}
            _ => return invalid("a filter has a name if and only if its match type is exact"),
        }
    }
    let is_selected = |entity: &QuotaEntity| {
        (!request.strict || entity.len() == components.len())
            && components.iter().all(|wanted| {
                entity.iter().any(|(kind, name)| {
                    kind == wanted.entity_type.as_str()
                        && (wanted.match_type == SPECIFIED
                            || name.as_deref() == wanted._match.as_deref())
                })
            })
    };
    Ok(image.quotas().iter().filter(|(entity, _)| is_selected(entity)).collect())
}
