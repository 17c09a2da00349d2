//! What operators work on: the stores and the output of one task. It makes the effects of each
//! record atomic.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use ottla_codec::Codec;
use ottla_wire::record::{Header, RecordRef};

use super::calls::Call;
use super::output::{AddedHeader, Output};
use super::{Counters, Settings};
use crate::assignment::TaskId;
use crate::encoding::{Stamped, append};
use crate::fault::{FailedRecord, Fault, Flow, guarded};
use crate::plan::Plan;
use crate::store::versions::{RowVersion, Versions};
use crate::store::{ByteView, Store, keys};
use crate::time::{Lineage, NO_TIME, Watermarks};

pub(crate) struct Context {
    pub(crate) id: TaskId,
    pub(crate) plan: Arc<Plan>,
    pub(crate) settings: Arc<Settings>,
    /// By the plan's index. Those of other sub-topologies stay empty.
    pub(crate) stores: Vec<Store>,
    pub(super) own_stores: Vec<usize>,
    pub(crate) globals: Vec<Option<Rc<RefCell<Store>>>>,
    pub(crate) output: Output,
    /// The async calls of the current record, with their steps.
    pub(crate) staged_calls: Vec<(usize, Call)>,
    /// How many of `staged_calls` precede the last savepoint.
    pub(super) accepted_calls: usize,
    pub(super) failures: Vec<FailedRecord>,
    pub(super) watermarks: Watermarks,
    pub(crate) lineage: Lineage,
    pub(crate) counters: Counters,
    pub(crate) wall_ms: i64,
    /// A buffer for a store key. Any successor may overwrite it.
    pub(crate) key: Vec<u8>,
    /// The same for a value.
    pub(crate) value: Vec<u8>,
}

impl Context {
    /// Writes a store key to `self.key`. Returns false if the key is null.
    #[inline]
    pub(crate) fn set_key(&mut self, prefix: &[u8], key: &impl Codec) -> Flow<bool> {
        self.key.clear();
        self.key.extend_from_slice(prefix);
        append(&mut self.key, key)
    }

    /// Returns the value and the timestamp of a table's row.
    #[inline]
    pub(crate) fn row<V: Codec>(
        &mut self,
        store: usize,
        key: &impl Codec,
        version: RowVersion,
    ) -> Flow<(Option<V>, i64)> {
        if !self.set_key(&[keys::ROW], key)? {
            return Ok((None, -1));
        }
        if let RowVersion::Current = version {
            return Stamped::read(self.stores[store].get(&self.key)?.map(|it| &**it));
        }
        Stamped::read(self.versions(store)?.get(version)?.as_deref())
    }

    /// The versions of the row whose store key is in `self.key`.
    pub(crate) fn versions(&mut self, store: usize) -> Flow<Versions<'_>> {
        let store = &mut self.stores[store];
        let current = store.get(&self.key)?.cloned();
        Ok(Versions { store, key: &self.key[1..], current })
    }

    /// Returns the slot and the stored bytes of a table's row, or `None` if the key is null.
    #[inline]
    pub(crate) fn row_slot(
        &mut self,
        store: usize,
        key: &impl Codec,
    ) -> Flow<Option<(usize, Option<ByteView>)>> {
        if !self.set_key(&[keys::ROW], key)? {
            return Ok(None);
        }
        let slot = self.stores[store].slot(&self.key)?;
        Ok(Some((slot, self.stores[store].value(slot).cloned())))
    }

    /// Writes a value with its timestamp, or deletes it.
    #[inline]
    pub(crate) fn write<V: Codec>(
        &mut self,
        store: usize,
        slot: usize,
        value: Option<&V>,
        timestamp: i64,
    ) -> Flow {
        let Some(value) = value else { return self.stores[store].set(slot, None) };
        Stamped::write(&mut self.value, timestamp, value)?;
        self.stores[store].set(slot, Some(&self.value))
    }

    pub(crate) fn drop_null_key(&mut self) -> Flow {
        self.counters.null_keys += 1;
        Ok(())
    }

    /// The highest timestamp that is not in the future.
    #[inline]
    pub(super) fn horizon(&self) -> i64 {
        self.wall_ms.saturating_add(self.settings.max_clock_skew_ms)
    }

    #[inline]
    pub(crate) fn is_in_future(&self, timestamp: i64) -> bool {
        timestamp > self.horizon()
    }

    /// Passes the current record through a gate, and returns its partition time. A timestamp in the
    /// future does not advance that, because all correct records after it would be late.
    #[inline]
    pub(crate) fn pass_gate(&mut self, gate: usize, timestamp: i64) -> i64 {
        let trusted = if self.is_in_future(timestamp) { NO_TIME } else { timestamp };
        self.watermarks.observe(gate, self.lineage, trusted, self.wall_ms, &mut self.stores)
    }

    /// Like `pass_gate`, for a step that computes with the timestamp.
    #[inline]
    pub(crate) fn observe(&mut self, gate: usize, timestamp: i64) -> Flow<i64> {
        if timestamp < 0 {
            return Err(Fault::record("its timestamp is negative", timestamp));
        }
        if self.is_in_future(timestamp) {
            if timestamp > 8 * crate::MAX_TIME {
                return Err(Fault::record("its timestamp is out of range", timestamp));
            }
            self.counters.future_timestamps += 1;
        }
        Ok(self.pass_gate(gate, timestamp))
    }

    /// Gives the results that `work` emits this lineage.
    #[inline]
    pub(crate) fn with_lineage<T>(
        &mut self,
        lineage: Lineage,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let outer = std::mem::replace(&mut self.lineage, lineage);
        let result = work(self);
        self.lineage = outer;
        result
    }

    /// Stages a record for an output topic.
    #[inline]
    pub(crate) fn send(
        &mut self,
        sink: usize,
        key: &impl Codec,
        value: &impl Codec,
        time: i64,
        header: Option<AddedHeader>,
    ) -> Flow {
        // Brokers refuse timestamps far in the future, which would stop the application.
        let time = if time < 0 || self.is_in_future(time) { self.wall_ms } else { time };
        self.output.stage(sink, key, value, time, header)
    }

    /// Counts a late record, and writes it to the topic for those, if there is one.
    pub(crate) fn on_late(
        &mut self,
        step: &Arc<str>,
        key: &impl Codec,
        value: &impl Codec,
        time: i64,
    ) -> Flow {
        self.counters.late += 1;
        let Some(sink) = self.plan.late_sink else { return Ok(()) };
        self.send(sink, key, value, time, Some(AddedHeader::LateStep(step.clone())))
    }

    /// Runs `work` whole or not at all, and applies the error policy. `origin` names the record.
    #[inline]
    pub(super) fn atomically(
        &mut self,
        cause: Option<&RecordRef<'_>>,
        origin: impl FnOnce(&Plan) -> FailedRecord,
        work: impl FnOnce(&mut Self) -> Flow,
    ) -> Flow {
        for store in &self.own_stores {
            self.stores[*store].savepoint();
        }
        self.watermarks.savepoint();
        self.accepted_calls = self.staged_calls.len();
        let result = guarded(|| work(self));
        match result.and_then(|()| self.output.accept(&self.settings, self.id.partition, cause)) {
            Ok(()) => Ok(()),
            Err(fault) => self.on_fault(*fault, origin(&self.plan)),
        }
    }

    #[cold]
    fn on_fault(&mut self, fault: Fault, record: FailedRecord) -> Flow {
        for store in &self.own_stores {
            self.stores[*store].undo();
        }
        self.watermarks.undo();
        self.output.discard_staged();
        self.staged_calls.truncate(self.accepted_calls);
        let Fault::Record(error) = fault else { return Err(Box::new(fault)) };
        let record = FailedRecord { error, partition: self.id.partition, ..record };
        self.counters.failed += 1;
        if !self.settings.skips_failures {
            return Err(Fault::fatal(record));
        }
        let fields = record.key.iter().chain(&record.value).map(Vec::len);
        let headers = record.headers.iter().flat_map(|it| &it.value).map(|it| it.len());
        self.output.bytes += 512 + fields.chain(headers).sum::<usize>();
        self.failures.push(record);
        Ok(())
    }

    /// Emits the result of a window or a timer. If that fails, the step's earlier writes remain, so
    /// that the result does not become due again.
    pub(crate) fn emit_due(
        &mut self,
        store: usize,
        key: &[u8],
        value: &Stamped<'_>,
        work: impl FnOnce(&mut Self) -> Flow,
    ) -> Flow {
        let origin = |plan: &Plan| FailedRecord {
            topic: plan.stores[store].topic.clone(),
            offset: -1,
            timestamp: value.timestamp,
            key: Some(key.to_vec()),
            value: value.bytes.map(<[u8]>::to_vec),
            ..FailedRecord::default()
        };
        let before = self.staged_calls.len();
        // A panic would otherwise leave the lineage of a later step to the next result.
        self.with_lineage(self.lineage, |cx| cx.atomically(None, origin, work))?;
        for (_, call) in &mut self.staged_calls[before..] {
            call.origin = Some(super::calls::Origin::Due(Box::new(origin(&self.plan))));
        }
        Ok(())
    }
}

pub(super) fn failed_input(topic: &str, record: &RecordRef<'_>) -> FailedRecord {
    let header = |(key, value): (&[u8], Option<&[u8]>)| Header {
        key: key.to_vec().into(),
        value: value.map(|value| value.to_vec().into()),
    };
    FailedRecord {
        topic: topic.to_owned(),
        offset: record.offset.0,
        timestamp: record.timestamp,
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: record.headers().map(header).collect(),
        ..FailedRecord::default()
    }
}
