//! Creates, finds, runs and removes groups, which share one id space with the classic groups.
//!
//! A classic group's records take effect only when they are committed, so its id changes hands only
//! while it has no pending writes.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Offset, Tick, TimerId};

use super::erased::AnyGroup;
use super::records::Key;
use super::{Context, Group, Kind, MAX_STRING_BYTES, Rejection};
use crate::group::coordinator::Timer;
use crate::group::member_memory::Reservation;
use crate::group::{
    EncodedRecord, EngineRun, GroupCoordinator, GroupId, GroupRecord, GroupType, MemberMemory,
    OffsetMemory, Outputs, Response,
};
use crate::runtime::{Coordinator, Origin, Sequence, Waiter};

/// A group, with what the coordinator tracks for it.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) group: Box<dyn AnyGroup>,
    /// The group's timer and its deadline.
    pub(crate) timer: Option<(TimerId, u64)>,
    /// The engine run whose predecessors are known to have no members here.
    pub(crate) checked_run: Option<EngineRun>,
    /// The group's last records.
    written: Sequence,
    _reservation: Reservation,
    state_memory: OffsetMemory,
}

impl Slot {
    fn new<K: Kind>(group: Group<K>, memory: &MemberMemory, stored: &OffsetMemory) -> Self {
        Self {
            _reservation: memory.reserve(size_of::<Group<K>>() + group.id.len()),
            group: Box::new(group),
            timer: None,
            checked_run: None,
            written: Sequence::default(),
            state_memory: stored.clone(),
        }
    }

    /// Brings the group's part of the memory count up to date, after a record of it.
    fn count_state(&mut self) {
        self.state_memory.set(self.group.state_bytes());
    }
}

/// What a request does if its group does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// It fails.
    Existing,
    /// It creates the group. Any but a share group may replace an empty classic group.
    Create,
    /// It creates the group in place of a classic group, whose members it takes over.
    Upgrade,
}

impl Entry {
    pub(crate) fn of_epoch(epoch: i32) -> Self {
        if epoch == 0 { Self::Create } else { Self::Existing }
    }
}

impl GroupCoordinator {
    pub(crate) fn find<K: Kind>(&self, id: &str) -> Result<&Group<K>, Rejection> {
        let group = self.modern.get(id).and_then(|slot| slot.group.of_kind());
        group.ok_or_else(|| self.not_found(id, K::TYPE))
    }

    pub(crate) fn type_of(&self, id: &str) -> Option<GroupType> {
        let modern = self.modern.get(id).map(|slot| slot.group.group_type());
        modern.or_else(|| self.groups.contains_key(id).then_some(GroupType::Classic))
    }

    pub(crate) fn ids_of(&self, group_type: GroupType) -> Vec<GroupId> {
        let found = self.modern.iter().filter(|(_, slot)| slot.group.group_type() == group_type);
        found.map(|(id, _)| Arc::clone(id)).collect()
    }

    pub(crate) fn not_found(&self, id: &str, wanted: GroupType) -> Rejection {
        let message = match self.type_of(id) {
            Some(_) => format!("Group {id} is not a {} group.", wanted.name()),
            None => format!("Group {id} not found."),
        };
        Rejection::new(ResponseError::GroupIdNotFound, message)
    }

    /// Responds once the records of this group are committed, whatever other groups have written.
    pub(crate) fn reply_for(
        &self,
        id: &str,
        waiter: Waiter,
        response: Response,
        out: &mut Outputs,
    ) {
        let after = self.modern.get(id).map_or(self.last_removal, |slot| slot.written);
        out.reply_after(after, waiter, response);
    }

    /// Runs one step of a group. A group that is created for it remains only if the step succeeds.
    pub(crate) fn enter<K: Kind, T>(
        &mut self,
        now: Tick,
        id: &str,
        entry: Entry,
        out: &mut Outputs,
        step: impl FnOnce(&mut Group<K>, &mut Context<'_>) -> Result<T, Rejection>,
    ) -> Result<T, Rejection> {
        let is_new = self.type_of(id) != Some(K::TYPE);
        if is_new {
            self.check_creation(id, K::TYPE, entry)?;
            self.check_memory_for(now, id).map_err(|error| {
                let remedy = OffsetMemory::REMEDY;
                Rejection::new(error, format!("There is no memory for another group: {remedy}."))
            })?;
            let mut group = Group::<K>::new(Arc::from(id));
            group.request_rebalance();
            self.insert_modern(group);
        }
        let (mut step, mut result) = (Some(step), None);
        self.step(now, id, out, &mut |group, cx| {
            result = step.take().zip(group.of_kind_mut()).map(|(step, group)| step(group, cx));
            !is_new || matches!(result, Some(Ok(_)))
        });
        result.expect("the group exists and has this kind")
    }

    fn insert_modern<K: Kind>(&mut self, group: Group<K>) {
        let id = Arc::clone(&group.id);
        self.modern.insert(id, Slot::new(group, &self.held, &self.offset_memory));
    }

    fn check_creation(&self, id: &str, wanted: GroupType, entry: Entry) -> Result<(), Rejection> {
        if id.trim().is_empty() || id.len() > MAX_STRING_BYTES {
            let message = "The group id is empty or too long.";
            return Err(Rejection::new(ResponseError::InvalidRequest, message));
        }
        let is_taken = self.groups.get(id).is_some_and(|classic| {
            wanted == GroupType::Share || !classic.members.is_empty() && entry != Entry::Upgrade
        });
        if entry == Entry::Existing || is_taken || self.modern.contains_key(id) {
            return Err(self.not_found(id, wanted));
        }
        match self.writes.is_busy(id) {
            true => Err(ResponseError::CoordinatorNotAvailable.into()),
            false => Ok(()),
        }
    }

    /// Runs one step of an existing group of any kind.
    pub(crate) fn visit(
        &mut self,
        now: Tick,
        id: &str,
        out: &mut Outputs,
        step: &dyn Fn(&mut dyn AnyGroup, &mut Context<'_>),
    ) {
        self.step(now, id, out, &mut |group, cx| {
            step(group, cx);
            true
        });
    }

    /// Runs `step` and carries out its outputs, or drops them and the group if it returns false.
    fn step(
        &mut self,
        now: Tick,
        id: &str,
        out: &mut Outputs,
        step: &mut dyn FnMut(&mut dyn AnyGroup, &mut Context<'_>) -> bool,
    ) {
        let Some(slot) = self.modern.get_mut(id) else { return };
        let mut cx = Context {
            now,
            cluster: &*self.cluster,
            settings: &self.settings,
            effects: Vec::new(),
            memory: &self.held,
            records: Vec::new(),
            wake: None,
        };
        if !step(&mut *slot.group, &mut cx) {
            self.modern.remove(id);
            return;
        }
        slot.group.end_step(&mut cx);
        let Context { effects, records, wake, .. } = cx;
        if let Some(at) = wake.filter(|at| slot.timer.is_none_or(|(_, armed)| *at < armed)) {
            let timer = self.timers.insert(at, Timer::Modern(Arc::from(id)));
            if let Some((old, _)) = slot.timer.replace((timer, at)) {
                self.timers.cancel(old);
            }
        }
        if !records.is_empty() {
            self.log_step(id, records, out);
            self.downgrade_if_due(now, id, out);
        }
        effects.into_iter().for_each(|effect| out.emit(effect));
    }

    fn log_step(&mut self, id: &str, mut records: Vec<EncodedRecord>, out: &mut Outputs) {
        let replaced = self.groups.remove(id);
        if let Some(classic) = &replaced {
            records.splice(0..0, GroupRecord::Group(Arc::clone(&classic.id), None).encode());
        }
        let written = out.log_applied(records);
        if let Some(slot) = self.modern.get_mut(id) {
            slot.written = written;
            slot.count_state();
        }
        if let Some(classic) = replaced {
            self.cancel_timers(&classic);
            classic.reject_waiters(ResponseError::RebalanceInProgress, out);
        }
    }

    /// Removes a group but not its offsets, and writes `successor` in the same batch.
    pub(crate) fn remove_modern(
        &mut self,
        id: &GroupId,
        successor: Option<EncodedRecord>,
        out: &mut Outputs,
    ) {
        let Some(slot) = self.modern.remove(id) else { return };
        if let Some((timer, _)) = slot.timer {
            self.timers.cancel(timer);
        }
        let mut records = slot.group.tombstones();
        records.extend(successor);
        self.last_removal = out.log_applied(records);
        self.keep_for_offsets(id);
        self.count_memory();
    }

    /// Removes a group with its offsets. It must have no pending writes.
    pub(crate) fn delete_modern(&mut self, id: &GroupId, out: &mut Outputs) {
        let offsets = self.offset_keys(id).into_iter().map(|key| GroupRecord::Offset(key, None));
        let mut tombstones = Vec::new();
        for record in offsets {
            tombstones.extend(record.encode());
            self.replay(Origin { offset: Offset::NONE, transaction: None }, record);
        }
        out.log_applied(tombstones);
        self.remove_modern(id, None, out);
    }

    /// Loads a record if it is a readable one of kind `K`, and returns whether it was. The last
    /// value decides a group's type, because compaction may have removed the tombstones before it.
    pub(crate) fn replay_as<K: Kind>(&mut self, record: &EncodedRecord) -> bool {
        let key = Key::parse(&record.key).filter(|key| K::KEYS.contains(key.code));
        let Some(key) = key else { return false };
        let known = self.modern.get_mut(key.group).and_then(|slot| slot.group.of_kind_mut::<K>());
        let loaded = match known {
            None if record.value.is_none() => Ok(()),
            Some(_) if record.value.is_none() && key.code == K::KEYS.epoch => {
                self.modern.remove(key.group);
                self.keep_for_offsets(&Arc::from(key.group));
                Ok(())
            }
            Some(group) => group.load(key, record, &self.held),
            None => {
                let mut group = Group::<K>::new(Arc::from(key.group));
                group.load(key, record, &self.held).map(|()| {
                    self.groups.remove(key.group);
                    self.insert_modern(group);
                })
            }
        };
        if let Some(slot) = self.modern.get_mut(key.group) {
            slot.count_state();
        }
        if let Err(error) = loaded {
            tracing::warn!(group = key.group, key = key.code, %error, "cannot read a group record");
        }
        loaded.is_ok()
    }
}
