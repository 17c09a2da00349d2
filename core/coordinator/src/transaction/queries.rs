//! DescribeTransactions and ListTransactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, Tick, TopicPartition};

use super::coordinator::entries_after;
use super::{
    Committed, Decision, ListFilter, ListPage, Listing, Producer, Response, Transaction,
    TransactionCoordinator, TransactionalId,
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
        let outcomes = self.transaction(id).map(|it| &it.outcomes);
        let earlier = self.earlier_commits.is_committed(producer);
        if earlier == Some(true) || outcomes.is_some_and(|it| it.is_committed(producer)) {
            return Response::Committed(Some(Committed::Epoch(Decision::Commit)));
        }
        let is_forgotten =
            earlier.is_none() && outcomes.is_some_and(|it| it.is_forgotten(producer));
        let range = self.commit_ranges.get(producer, at).map(Committed::Range);
        let known = range.or(is_forgotten.then_some(Committed::Epoch(Decision::Forgotten)));
        Response::Committed(known.or_else(|| self.legacy_commits.get(producer, at)))
    }

    pub(super) fn list(&self, now: Tick, filter: &ListFilter, after: Option<&str>) -> Response {
        let earlier = self.earlier_commits.producers().filter(|_| filter.includes_replaced);
        let earlier = earlier.collect();
        // Open transactions are few, however many ids there are.
        if filter.states.as_ref().is_some_and(|states| states.iter().all(|it| it.is_open())) {
            let open = entries_after(&self.open, after);
            filter.page(now, &earlier, open.filter_map(|(id, _)| Some((id, self.transaction(id)?))))
        } else {
            let all = entries_after(&self.entries, after);
            filter.page(now, &earlier, all.map(|(id, entry)| (id, &entry.transaction)))
        }
    }
}

impl ListFilter {
    fn page<'a>(
        &self,
        now: Tick,
        earlier: &BTreeSet<(&'a TransactionalId, ProducerId)>,
        candidates: impl Iterator<Item = (&'a TransactionalId, &'a Transaction)>,
    ) -> Response {
        let mut page = ListPage::default();
        let mut bytes = 0;
        for (id, known) in candidates {
            let previous = Some(known.previous_id).filter(|it| *it != ProducerId::NONE);
            let earlier = earlier.range((id, ProducerId::NONE)..).take_while(|it| it.0 == id);
            let replaced = earlier.map(|it| it.1).chain(known.outcomes.producer_ids());
            let replaced = replaced.chain(previous);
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
        Response::Listed(page)
    }

    fn accepts(&self, now: Tick, known: &Transaction, producer_id: ProducerId) -> bool {
        self.states.as_ref().is_none_or(|states| states.contains(&known.state))
            && self.producer_ids.as_ref().is_none_or(|ids| ids.contains(&producer_id))
            && self.older_than_ms.is_none_or(|ms| now.wall_ms.saturating_sub(known.started_ms) > ms)
    }
}
