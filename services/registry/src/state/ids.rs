//! The rule that an id has one schema for ever, because records carry it and clients cache it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use uuid::Uuid;

use super::{State, Version, number};
use crate::record::{KeyType, MAX_ID, Record, key};
use crate::subject;

/// The field of a NOOP record that holds an erased id. Other registries ignore it.
const ERASED_ID: &str = "ottla.erased.id";

/// The field of a NOOP record that holds the abandoned timelines whose ids a context has skipped.
const SKIPPED_TIMELINES: &str = "ottla.skipped.timelines";

/// The field of the NOOP record that a mirror appends when it fails over.
const FAILOVER: &str = "ottla.failover";

/// More ids than a context assigns between a restore point and the end of its timeline.
const IDS_PER_TIMELINE: i32 = 100_000;

/// The ids of one context.
#[derive(Clone, Default)]
pub(super) struct Ids {
    highest: i32,
    /// The highest that a record of its own protects from compaction.
    marked: i32,
    /// The highest that this process has seen before it loaded the topic, which may be a new one.
    inherited: i32,
    /// The cluster's abandoned timelines when the last id was assigned.
    skipped_timelines: i32,
    /// The digests of the schema that each erased id had.
    erased: BTreeMap<i32, [Uuid; 2]>,
}

/// A record of `_schemas` whose schema is not served.
#[derive(Clone, Debug)]
pub struct Skipped {
    /// The record's offset.
    pub offset: i64,
    /// The schema's subject.
    pub subject: String,
    /// Its version.
    pub version: i32,
    /// Its id.
    pub id: i32,
    /// Why it is skipped.
    pub reason: String,
    /// The other offset that its key names. A record of Redpanda that has lost a race lies after
    /// that offset; in a copy of the topic, any record may have moved.
    pub meant_for: Option<i64>,
}

impl State {
    pub(super) fn reserve_ids(&mut self, subject: &str, record: &Value) {
        if number(record, FAILOVER).is_some() {
            let highest =
                self.ids.values().map(|it| it.highest).fold(self.highest_source_id, i32::max);
            self.highest_source_id = highest.saturating_add(IDS_PER_TIMELINE);
        }
        if let Some(count) = number(record, SKIPPED_TIMELINES) {
            let context = subject::split(subject).0.to_owned();
            self.ids.entry(context).or_default().skipped_timelines = count;
        }
        let Some(id) = ["id", MAX_ID, ERASED_ID].iter().find_map(|name| number(record, name))
        else {
            return;
        };
        let ids = self.ids.entry(subject::split(subject).0.to_owned()).or_default();
        ids.highest = ids.highest.max(id);
        ids.marked = number(record, MAX_ID).unwrap_or(ids.marked);
        let digest = |at: usize| Uuid::parse_str(record["digests"][at].as_str()?).ok();
        if let (Some(id), Some(text), Some(model)) =
            (number(record, ERASED_ID), digest(0), digest(1))
        {
            ids.erased.insert(id, [text, model]);
        }
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.ids.get(context).map_or(0, |ids| ids.highest.max(ids.inherited))
    }

    /// The highest id that clients may know. After a restore, that includes the ids that were
    /// assigned after the restore point, and after a failover those that were not copied.
    pub(crate) fn highest_possible_id(&self, context: &str) -> i32 {
        let timelines = match self.skipped_timelines(context) {
            skipped @ 0.. if skipped <= self.abandoned_timelines => {
                self.abandoned_timelines - skipped
            }
            // The topic is a copy from another cluster.
            _ => self.abandoned_timelines,
        };
        let highest = self.highest_id(context).max(self.highest_source_id);
        highest.saturating_add(timelines.saturating_mul(IDS_PER_TIMELINE))
    }

    fn skipped_timelines(&self, context: &str) -> i32 {
        self.ids.get(context).map_or(0, |ids| ids.skipped_timelines)
    }

    /// The record that makes ids consecutive again, if `new` has the first one after a restore.
    pub(crate) fn skip_mark(&self, new: &Version) -> Option<Record> {
        let context = subject::split(&new.subject).0;
        let is_first = self.skipped_timelines(context) != self.abandoned_timelines
            && new.id > self.highest_possible_id(context);
        is_first.then(|| {
            let key = key(KeyType::Noop, &format!("{context}{SKIPPED_TIMELINES}"), None);
            Record::new(key, &json!({SKIPPED_TIMELINES: self.abandoned_timelines}))
        })
    }

    /// An empty state that assigns none of this one's ids.
    pub(crate) fn emptied(&self) -> Self {
        let ids = self.ids.keys().map(|context| {
            (context.clone(), Ids { inherited: self.highest_id(context), ..Ids::default() })
        });
        Self { ids: ids.collect(), ..Self::default() }
    }

    /// Whether the id of `new` has another schema. One that cannot be parsed may be corrected.
    pub(super) fn redefines_id(&self, new: &Version) -> bool {
        let digest = |it: &Version| self.fingerprint(it).map(|it| it.digest);
        self.with_id(&new.subject, new.id.into()).next().is_some_and(|known| {
            known.definition != new.definition
                && digest(known).is_some_and(|it| Some(it) != digest(new))
        })
    }

    /// The digests of a schema's text and of its model.
    fn digests(&self, it: &Version) -> [Uuid; 2] {
        let text = it.definition.guid("");
        [text, self.fingerprint(it).map_or(text, |it| it.digest)].map(Uuid::from_bytes)
    }

    /// The record that binds the id of a version to its schema after that is erased.
    pub(crate) fn erasure_mark(&self, it: &Version) -> Record {
        let name = format!("{}{ERASED_ID}.{}", subject::split(&it.subject).0, it.id);
        let digests = self.digests(it).map(|digest| digest.to_string());
        Record::new(key(KeyType::Noop, &name, None), &json!({ERASED_ID: it.id, "digests": digests}))
    }

    /// Whether the id of `new` had another schema when it was erased.
    pub(crate) fn redefines_erased_id(&self, new: &Version) -> bool {
        let ids = self.ids.get(subject::split(&new.subject).0);
        let erased = ids.and_then(|ids| ids.erased.get(&new.id));
        erased.is_some_and(|old| self.digests(new).iter().all(|it| !old.contains(it)))
    }

    /// The skipped schemas, except for the losers of races and those that were imported since.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = &Skipped> {
        self.skipped.values().filter(|it| {
            let mut users = self.with_id(&it.subject, it.id.into());
            match it.meant_for {
                Some(offset) if offset < it.offset => users.next().is_none(),
                Some(_) => !users.any(|user| user.subject == it.subject),
                None => true,
            }
        })
    }

    /// The records that save from compaction each highest id that has no schema, and each version
    /// whose key a skipped record has taken.
    pub(crate) fn repairs(&self) -> Vec<Record> {
        let unsaved = self.ids.iter().filter(|(context, ids)| {
            ids.marked < ids.highest && self.with_id(context, ids.highest.into()).next().is_none()
        });
        let marks = unsaved.map(|(context, ids)| Record::max_id(context, ids.highest));
        let overwritten = self.skipped.iter().filter_map(|(key, it)| {
            self.version(&it.subject, it.version).filter(|kept| kept.key() == *key)
        });
        marks.chain(overwritten.map(|it| it.to_record(it.deleted))).collect()
    }
}
