//! Applies the acknowledgements of one request to a share partition: all of them, or none.

use std::ops::Range;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_fetch_request::AcknowledgementBatch;
use ottla_wire::base::{Offset, Tick};

use super::exits::Exit;
use super::{Holder, Reason, SharePartition};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Accept,
    Release,
    /// A release that says nothing about the record.
    Close,
    Reject,
    Renew,
}

/// One verdict on consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    offsets: Range<i64>,
    kind: Kind,
}

impl Acknowledgement {
    /// Treats a release as the work of a closing client, and not as its application's verdict.
    pub fn attribute_to_close(&mut self) {
        if self.kind == Kind::Release {
            self.kind = Kind::Close;
        }
    }
}

/// Converts the batches of a request into ascending runs of one type.
///
/// # Errors
/// `InvalidRequest` if they overlap, are out of order, or have the wrong types or number of types.
pub fn parse_acknowledgements(
    batches: &[AcknowledgementBatch],
    may_renew: bool,
) -> Result<Vec<Acknowledgement>, ResponseError> {
    let (mut all, mut at) = (Vec::<Acknowledgement>::new(), 0);
    for AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types, .. } in batches
    {
        let is_valid = (at..=*last_offset).contains(first_offset)
            && *last_offset < i64::MAX
            && (types.len() == 1 || types.len() as i64 == last_offset - first_offset + 1);
        if !is_valid {
            return Err(ResponseError::InvalidRequest);
        }
        at = *first_offset;
        for run in types.chunk_by(|one, next| one == next) {
            let kind = match run[0] {
                1 => Kind::Accept,
                2 => Kind::Release,
                // Only offsets with a record are acquired, so a "gap" (0) is a record that the
                // client has failed to see. It needs its dead letter.
                0 | 3 => Kind::Reject,
                4 if may_renew => Kind::Renew,
                _ => return Err(ResponseError::InvalidRequest),
            };
            let end = if types.len() == 1 { last_offset + 1 } else { at + run.len() as i64 };
            match all.last_mut() {
                Some(last) if (last.offsets.end, last.kind) == (at, kind) => last.offsets.end = end,
                _ => all.push(Acknowledgement { offsets: at..end, kind }),
            }
            at = end;
        }
    }
    Ok(all)
}

impl SharePartition {
    /// Applies acknowledgements. They may be confirmed once all changes so far are committed. As in
    /// Kafka, offsets below the start offset are ignored.
    ///
    /// # Errors
    /// `InvalidRecordState` if `holder` does not hold a record or may not renew it, and
    /// `InvalidRequest` for an offset beyond the log. Nothing has changed then.
    pub fn acknowledge(
        &mut self,
        now: Tick,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
        log_end: Offset,
    ) -> Result<(), ResponseError> {
        if acknowledgements.last().is_some_and(|it| it.offsets.end > log_end.0) {
            return Err(ResponseError::InvalidRequest);
        }
        let start = self.start_offset().0;
        if !acknowledgements.iter().all(|it| self.is_allowed(holder, it, start)) {
            return Err(ResponseError::InvalidRecordState);
        }
        for Acknowledgement { offsets, kind } in acknowledgements {
            let mut at = offsets.start.max(start);
            while at < offsets.end {
                let span = self.spans.cut(at..offsets.end);
                match kind {
                    Kind::Accept => self.exit(span, Exit::Accepted),
                    Kind::Close => self.on_closed(now, holder, span),
                    Kind::Release => self.retry(now, span),
                    Kind::Reject => self.give_up(span, Reason::Rejected),
                    Kind::Renew => self.lock(now, holder, span),
                }
                at = span.end;
            }
        }
        self.on_unlocked(holder);
        Ok(())
    }

    fn is_allowed(&self, holder: Holder, acknowledgement: &Acknowledgement, start: i64) -> bool {
        let mut at = acknowledgement.offsets.start.max(start);
        while at < acknowledgement.offsets.end {
            match self.spans.containing(at) {
                Some(span) if span.is_held_by(holder) => at = span.end,
                _ => return false,
            }
        }
        acknowledgement.kind != Kind::Renew || self.rules.allows_renewal
    }
}
