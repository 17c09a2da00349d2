//! DescribeTransactions and ListTransactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, Tick, TopicPartition};

use super::coordinator::entries_after;
use super::{
    Committed, Decision, FORGOTTEN_ID, ListFilter, ListPage, Listing, Producer, Response,
    Transaction, TransactionCoordinator, TransactionState, TransactionalId,
};

/// A page ends when the ids that it has visited add up to this many bytes.
const PAGE_BYTES: usize = 64 << 10;

/// What an id counts towards a page apart from its length.
const LISTING_BYTES: usize = 32;

impl TransactionCoordinator {
    pub(super) fn describe(&self, id: &str) -> Result<Response, ResponseError> {
        let known = self.transaction(id).ok_or(ResponseError::TransactionalIdNotFound)?;
        Ok(Response::Described(known.clone()))
    }

    pub(super) fn committed(&self, id: &str, producer: Producer, at: &TopicPartition) -> Response {
        let transaction = self.transaction(id);
        let earlier = self.earlier_commits.is_committed(producer);
        if earlier == Some(true) || transaction.is_some_and(|it| it.outcomes.is_committed(producer))
        {
            return Response::Committed(Some(Committed::Epoch(Decision::Commit)));
        }
        let is_forgotten = earlier.is_none()
            && match transaction.filter(|it| it.producer_ids().any(|id| id == producer.id)) {
                Some(it) => it.outcomes.is_forgotten(producer),
                None => producer.id <= self.forgotten.dropped,
            };
        let range = self.commit_ranges.get(producer, at).map(Committed::Range);
        let known = range.or(is_forgotten.then_some(Committed::Epoch(Decision::Forgotten)));
        let known = known.or_else(|| self.legacy_commits.get(producer, at));
        let is_legacy = earlier.is_none() && producer.id <= self.forgotten.legacy;
        Response::Committed(known.or(is_legacy.then_some(Committed::Epoch(Decision::Ambiguous))))
    }

    pub(super) fn list(&self, now: Tick, filter: &ListFilter, after: Option<&str>) -> Response {
        let earlier = self.earlier_commits.producers().filter(|_| filter.includes_replaced);
        let earlier = earlier.collect();
        // Open transactions are few, however many ids there are.
        if filter.states.as_ref().is_some_and(|states| states.iter().all(|it| it.is_open())) {
            let open = entries_after(&self.open, after);
            let open = open.filter_map(|(id, _)| Some((id, self.transaction(id)?)));
            return Response::Listed(filter.page(now, &earlier, open));
        }
        let all = entries_after(&self.entries, after);
        let mut page = filter.page(now, &earlier, all.map(|(id, entry)| (id, &entry.transaction)));
        // Only in the last page is the bound as recent as the ids that were found missing.
        if filter.includes_replaced && page.resume_after.is_none() {
            let wanted = filter.producer_ids.iter().flatten();
            page.listings.extend(wanted.filter(|it| **it <= self.forgotten.dropped).map(|it| {
                Listing {
                    transactional_id: FORGOTTEN_ID.into(),
                    producer_id: *it,
                    state: TransactionState::Empty,
                }
            }));
        }
        Response::Listed(page)
    }
}

impl ListFilter {
    fn page<'a>(
        &self,
        now: Tick,
        earlier: &BTreeSet<(&'a TransactionalId, ProducerId)>,
        candidates: impl Iterator<Item = (&'a TransactionalId, &'a Transaction)>,
    ) -> ListPage {
        let mut page = ListPage::default();
        let mut bytes = 0;
        for (id, known) in candidates {
            let earlier = earlier.range((id, ProducerId::NONE)..).take_while(|it| it.0 == id);
            let replaced = earlier.map(|it| it.1).chain(known.producer_ids());
            let replaced = replaced.filter(|it| self.includes_replaced && *it != known.producer.id);
            let replaced: BTreeSet<_> = replaced.collect();
            let producer_ids = replaced.into_iter().chain([known.producer.id]);
            for producer_id in producer_ids.filter(|it| self.accepts(now, known, *it)) {
                page.listings.push(Listing {
                    transactional_id: Arc::clone(id),
                    producer_id,
                    state: known.state,
                });
            }
            bytes += LISTING_BYTES + id.len();
            if bytes >= PAGE_BYTES {
                page.resume_after = Some(Arc::clone(id));
                break;
            }
        }
        page
    }

    fn accepts(&self, now: Tick, known: &Transaction, producer_id: ProducerId) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&known.state))
            && self.producer_ids.as_ref().is_none_or(|ids| ids.contains(&producer_id))
            && self.older_than_ms.is_none_or(|ms| now.wall_ms.saturating_sub(known.started_ms) > ms)
    }
}
