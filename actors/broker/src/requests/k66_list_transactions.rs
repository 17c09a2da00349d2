//! ListTransactions (key 66), versions 0–2: the transactional ids of this broker's coordinators
//! (KIP-664).
//!
//! | version | added |
//! |---|---|
//! | 1 | a filter on the duration (KIP-994) |
//! | 2 | a regular expression for the id (KIP-1152) |

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_client::admin::TransactionFilter;
use ottla_coordinator::transaction::{ListFilter, Listing, TransactionState};
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::ProducerId;
use regex_lite::{Regex, RegexBuilder};

use super::Request;
use crate::coordinator::listing_error;
use crate::transaction::{TransactionsHandle, requested_coordinators, wire_id};

/// The limit on a compiled pattern, which bounds the time to match each byte of an id.
const PATTERN_BYTES: usize = 32 << 10;

/// Valid names in a filter that no transaction here ever has as its state.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists the ids of every coordinator on this broker.
pub(crate) fn handle(mut request: Request) {
    let Ok(body) = request.decode::<ListTransactionsRequest>() else { return };
    let pattern = body.transactional_id_pattern.as_deref().filter(|it| !it.is_empty());
    match pattern.map(compile).transpose() {
        Ok(pattern) => drop(ottla_runtime::spawn(serve(request, body, pattern))),
        Err(_) => reject(request, ResponseError::InvalidRegularExpression),
    }
}

/// Compiles a pattern that must match the whole id.
fn compile(pattern: &str) -> Result<Regex, regex_lite::Error> {
    let build = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_BYTES).build();
    // Alone first, because the group around it would make `a)(b` valid.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

fn filter(body: &ListTransactionsRequest) -> ListFilter {
    let is_named =
        |state: &TransactionState| body.state_filters.iter().any(|it| it == state.name());
    let states = TransactionState::ALL.into_iter().filter(is_named);
    let producer_ids = body.producer_id_filters.iter().map(|id| ProducerId(id.0));
    ListFilter {
        states: (!body.state_filters.is_empty()).then(|| states.collect()),
        producer_ids: (!body.producer_id_filters.is_empty()).then(|| producer_ids.collect()),
        older_than_ms: (body.duration_filter >= 0).then_some(body.duration_filter),
        includes_replaced: requested_coordinators(body).is_some(),
    }
}

async fn serve(mut request: Request, body: ListTransactionsRequest, pattern: Option<Regex>) {
    let (node, filter) = (Arc::clone(&request.node), Arc::new(filter(&body)));
    let requested = requested_coordinators(&body);
    // Only a broker names coordinators. It would take a hidden transaction for a hanging one.
    if requested.is_some()
        && let Err(denied) = request.authorize(Resource::CLUSTER)
    {
        return reject(request, denied);
    }
    if requested.is_some() && node.access.is_some() && !request.is_from_node() {
        return reject(request, ResponseError::ClusterAuthorizationFailed);
    }
    let lists_all = requested.is_none();
    let all = || TransactionsHandle::indexes_to_list(&node.image.load(), node.broker_id);
    // `None` once memory is short: the rest is then only measured.
    let mut kept = Some(Vec::new());
    let mut has_hidden = false;
    for index in requested.unwrap_or_else(all) {
        let keep = |mut page: Vec<Listing>| {
            let found = page.len();
            page.retain(|it| {
                request.is_authorized(Resource::transactional_id(&it.transactional_id))
            });
            has_hidden |= page.len() < found;
            page.retain(|it| pattern.as_ref().is_none_or(|p| p.is_match(&it.transactional_id)));
            // The list may have twice the capacity that it needs, and is encoded too.
            let bytes =
                page.iter().map(|it| 3 * size_of::<Listed>() + 2 * it.transactional_id.len());
            if !request.memory.add(&node.budget, bytes.sum()) {
                kept = None;
            }
            if let Some(kept) = &mut kept {
                kept.extend(page.iter().map(listed));
            }
        };
        match node.transactions.list(index, &filter, keep).await {
            Err(error) if lists_all => return reject(request, listing_error(error)),
            Err(error) => return reject(request, error),
            Ok(()) => {}
        }
    }
    // A tool that looks up a producer would take its hidden transaction for a hanging one too, and
    // tear it with an abort marker. Clients that cannot write one get the error only if they ask.
    let asks = body.unknown_tagged_fields.contains_key(&TransactionFilter::FAILS_IF_HIDDEN_TAG);
    let writes_markers = [Operation::Alter, Operation::ClusterAction];
    if has_hidden
        && filter.producer_ids.is_some()
        && (asks || writes_markers.into_iter().any(|it| request.may(it, Resource::CLUSTER)))
    {
        return reject(request, ResponseError::TransactionalIdAuthorizationFailed);
    }
    let Some(kept) = kept else { return request.restart_with_memory() };
    let mut unknown = body.state_filters;
    unknown.retain(|name| {
        TransactionState::from_name(name).is_none() && !TRANSIENT_STATES.contains(&name.as_str())
    });
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    request.respond(&response.with_transaction_states(kept));
}

fn listed(listing: &Listing) -> Listed {
    Listed::default()
        .with_transactional_id(wire_id(&listing.transactional_id))
        .with_producer_id(listing.producer_id.0.into())
        .with_transaction_state(StrBytes::from_static_str(listing.state.name()))
}

fn reject(request: Request, error: ResponseError) {
    request.respond(&ListTransactionsResponse::default().with_error_code(error.code()));
}
