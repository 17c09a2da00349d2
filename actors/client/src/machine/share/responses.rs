//! Handles the responses to ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;
use std::mem::take;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ShareAcknowledgeResponse, ShareFetchResponse};
use ottla_wire::base::BrokerId;

use super::record::{Acquired, Receipt};
use super::session::{Lock, Range};
use super::{LOCK_LOST, PartitionId, ShareFetcher, ShareRecord};
use crate::ClientError;
use crate::machine::fetcher::FetchError;

impl ShareFetcher {
    /// Handles a response without a top-level error. Returns the errors for the application.
    pub(crate) fn on_fetched(
        &mut self,
        now: u64,
        broker: BrokerId,
        response: &ShareFetchResponse,
    ) -> Vec<FetchError> {
        let partitions = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|data| ((topic.topic_id, data.partition_index), data))
        });
        let codes = partitions.clone().map(|(id, data)| (id, data.acknowledge_error_code));
        self.on_response(now, broker, response.acquisition_lock_timeout_ms, &codes.collect());
        let (mut errors, mut has_failed, before) = (Vec::new(), false, self.buffered.len());
        for (id, data) in partitions {
            let Some(partition) = self.name(id) else { continue };
            let mut acquired = Acquired::of(&partition, data, self.options.check_crcs);
            let error = ResponseError::try_from_code(data.error_code);
            has_failed |= error.is_some() || acquired.error.is_some();
            errors.extend(acquired.error.take());
            let refusal = error.filter(|error| !error.is_retriable());
            errors.extend(refusal.map(|error| FetchError::Refused { partition, error }));
            self.on_acquired(now, broker, id, acquired);
        }
        self.needs_metadata |= has_failed;
        if self.buffered.len() > before {
            self.acquired_at = Some(now);
        } else if has_failed {
            self.sessions.entry(broker).or_default().retry_at =
                now.saturating_add(self.options.retry_backoff_ms);
        }
        errors
    }

    fn on_acquired(&mut self, now: u64, broker: BrokerId, partition: PartitionId, it: Acquired) {
        let expires_at = now + self.lock_duration();
        let session = self.sessions.entry(broker).or_default();
        for (offsets, code) in it.missing {
            let range = Range { last: *offsets.end(), code, fetch: session.fetch };
            session.unsent.add(partition, *offsets.start(), range, self.flushes);
        }
        let mut is_overtaken = false;
        for (record, delivery_count) in it.records {
            let (offset, fetch) = (record.offset.0, session.fetch);
            // An unsent acknowledgement of the previous delivery would count for this one.
            is_overtaken |= session.unsent.remove(partition, offset);
            session
                .locks
                .insert((partition, offset), Lock { fetch, expires_at, is_renewable: true });
            let receipt = Receipt { offset, partition, broker, fetch };
            self.buffered.push_back(ShareRecord { record, delivery_count, receipt });
        }
        if is_overtaken {
            self.note_result(partition, Err(LOCK_LOST));
        }
    }

    /// Handles a response without a top-level error.
    pub(crate) fn on_acknowledged(
        &mut self,
        now: u64,
        broker: BrokerId,
        response: &ShareAcknowledgeResponse,
    ) {
        let codes = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| ((topic.topic_id, it.partition_index), it.error_code))
        });
        self.on_response(now, broker, response.acquisition_lock_timeout_ms, &codes.collect());
    }

    fn on_response(
        &mut self,
        now: u64,
        broker: BrokerId,
        lock_ms: i32,
        codes: &BTreeMap<PartitionId, i16>,
    ) {
        self.lock_ms = u64::try_from(lock_ms).ok().filter(|ms| *ms > 0).or(self.lock_ms);
        let expires_at = now + self.lock_duration();
        let request = self.sessions.entry(broker).or_default().advance();
        for (id, ranges) in request.acknowledgements.ranges {
            // A partition that the response omits is not confirmed.
            let code = codes.get(&id).copied();
            let result =
                ClientError::check(code.unwrap_or(ResponseError::UnknownServerError.code()));
            let session = self.sessions.entry(broker).or_default();
            let is_refused = result == Err(LOCK_LOST);
            if is_refused && session.retry_apart(id, &ranges) {
                continue;
            }
            for offset in ranges.into_keys().filter(|_| request.is_renewal) {
                let Some(lock) = session.locks.get_mut(&(id, offset)) else { continue };
                // The lock stays, because a group that forbids renewals gives the same error.
                lock.is_renewable &= !is_refused;
                if result.is_ok() {
                    lock.expires_at = expires_at;
                }
            }
            self.note_result(id, result);
        }
    }

    /// Handles a request that failed as a whole. That ends the session with its locks, unless the
    /// request was never sent.
    pub(crate) fn on_failed(&mut self, now: u64, broker: BrokerId, error: &ClientError) {
        let session = self.sessions.entry(broker).or_default();
        let request = session.in_flight.take().unwrap_or_default();
        let mut failed = vec![request.acknowledgements];
        if !(request.is_renewal && matches!(error, ClientError::Unsupported { .. })) {
            failed.extend([take(&mut session.unsent), take(&mut session.renewals)]);
            session.locks.clear();
            session.epoch = 0;
            session.retry_at = now.saturating_add(self.options.retry_backoff_ms);
            self.needs_metadata = true;
        }
        for id in failed.into_iter().flat_map(|it| it.ranges.into_keys()) {
            self.note_result(id, Err(error.clone()));
        }
    }

    /// Fails all acknowledgements, because the consumer's actor has stopped.
    pub(crate) fn on_stopped(&mut self) {
        for broker in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.on_failed(0, broker, &ClientError::Closed);
        }
    }
}
