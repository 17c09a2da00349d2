//! Turns CreateAcls and DeleteAcls into metadata records. A request is applied whole or not at all.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;

use super::binding::{Acl, AclFilter};
use super::store::Acls;
use crate::{ApiError, Decision, MetadataImage, MetadataRecord, RandomSource};

/// The most ACLs that one request may create or delete, as in Kafka.
const MAX_CHANGES: usize = 10_000;
/// The most bytes of names in one request, whose records must fit into one log entry.
const MAX_TEXT_BYTES: usize = 8 << 20;
/// The most comparisons of a filter with an ACL in one request; the controller waits for them.
const MAX_COMPARISONS: usize = 2_000_000;

fn too_many() -> ApiError {
    let text = format!(
        "one request may change at most {MAX_CHANGES} ACLs, with names and filters of ordinary \
         size: split it"
    );
    ApiError::new(ResponseError::InvalidRequest, text)
}

/// Creates those of `acls` that do not exist, unless all ACLs would then exceed `max_bytes`.
pub fn create_acls(
    image: &MetadataImage,
    acls: &[Acl],
    max_bytes: usize,
    rng: &mut dyn RandomSource,
) -> Decision<Result<(), ApiError>> {
    let bytes = acls.iter().map(|it| it.name.len() + it.principal.len() + it.host.len());
    let response = match acls.len() > MAX_CHANGES || bytes.sum::<usize>() > MAX_TEXT_BYTES {
        true => Err(too_many()),
        false => Ok(()),
    };
    let distinct: BTreeSet<&Acl> = acls.iter().filter(|_| response.is_ok()).collect();
    let is_new = |acl: &&Acl| image.acls().matching(&AclFilter::exactly(acl)).is_empty();
    let new = Vec::from_iter(distinct.into_iter().filter(is_new));
    let added: usize = new.iter().map(|acl| acl.bytes()).sum();
    if added > max_bytes.saturating_sub(image.acls().bytes()) {
        let text = format!("all ACLs may take {} MiB: {}", max_bytes >> 20, Acls::REMEDY);
        let response = Err(ApiError::new(ResponseError::PolicyViolation, text));
        return Decision { records: Vec::new(), response };
    }
    let record = |acl: &Acl| MetadataRecord::Acl { id: rng.topic_id(), acl: Arc::new(acl.clone()) };
    Decision { records: new.into_iter().map(record).collect(), response }
}

/// Deletes the ACLs that any of `filters` selects, and returns those of each filter.
#[must_use]
pub fn delete_acls(
    image: &MetadataImage,
    filters: &[AclFilter],
) -> Decision<Result<Vec<Vec<Arc<Acl>>>, ApiError>> {
    let (mut ids, mut results) = (BTreeSet::new(), Vec::new());
    let (mut comparisons, mut matches) = (0, 0);
    for filter in filters {
        let mut rules = image.acls().candidates(filter);
        comparisons += rules.len();
        rules.retain(|rule| filter.matches(&rule.acl));
        matches += rules.len();
        if matches > MAX_CHANGES || comparisons > MAX_COMPARISONS.max(image.acls().count()) {
            return Decision { records: Vec::new(), response: Err(too_many()) };
        }
        rules.sort_by_key(|rule| rule.id);
        ids.extend(rules.iter().map(|rule| rule.id));
        results.push(rules.iter().map(|rule| Arc::clone(&rule.acl)).collect());
    }
    let records = ids.into_iter().map(|id| MetadataRecord::RemoveAcl { id }).collect();
    Decision { records, response: Ok(results) }
}
