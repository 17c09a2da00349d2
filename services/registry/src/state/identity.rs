//! Whether two versions have the same schema, however it is spelled.

use std::collections::BTreeSet;

use ottla_schema::{Fingerprint, Format, Origin, budget, fingerprint};
use parking_lot::Mutex;

use super::{Index, State, Version};

/// The versions by the digests of their fingerprints. A digest needs the parser, so a version is
/// filed only when the next schema of its format is registered.
#[derive(Default)]
pub(super) struct Digests(Mutex<Filed>);

#[derive(Clone, Default)]
struct Filed {
    by_digest: Index<[u8; 16]>,
    /// By format. A version that cannot be parsed stays here.
    pending: Index<u8>,
}

impl Clone for Digests {
    fn clone(&self) -> Self {
        Self(self.0.lock().clone().into())
    }
}

impl Digests {
    pub(super) fn update(&self, of: &Version, is_added: bool) {
        let mut filed = self.0.lock();
        let digest = of.fingerprint.get().and_then(Option::as_ref).map(|it| it.digest);
        filed.pending.update(of.definition.format as u8, of.place(), is_added && digest.is_none());
        if let Some(digest) = digest {
            filed.by_digest.update(digest, of.place(), is_added);
        }
    }
}

impl State {
    /// The first version with the schema of `new` that `is_wanted` accepts.
    pub(crate) fn find_same(
        &self,
        new: &Version,
        is_wanted: impl Fn(&Version) -> bool,
    ) -> Option<&Version> {
        let is_found = |it: &&Version| is_wanted(it) && self.is_same(new, it);
        let Some(digest) = self.fingerprint(new).map(|it| it.digest) else {
            return self.all().find(is_found);
        };
        // The lock is not held while the parser waits for memory.
        let filed = || self.digests.0.lock().clone();
        let format = new.definition.format as u8;
        for version in filed().pending.get(format).filter_map(|it| self.at(it)) {
            if self.fingerprint(version).is_some() {
                self.digests.update(version, true);
            }
        }
        let filed = filed();
        let candidates = filed.by_digest.get(digest).chain(filed.pending.get(format));
        candidates.filter_map(|it| self.at(it)).find(is_found)
    }

    /// `None` if the schema cannot be parsed.
    pub(crate) fn fingerprint<'a>(&self, it: &'a Version) -> Option<&'a Fingerprint> {
        // `get_or_init` would hold a lock while the parser waits for memory.
        if it.fingerprint.get().is_none() {
            let imports = match it.definition.format {
                Format::Json => Vec::new(),
                _ => self.imports(&it.subject, &it.definition).ok()?,
            };
            let found = fingerprint(&it.definition, &imports, it.origin).ok();
            if !budget::is_overloaded() {
                _ = it.fingerprint.set(found);
            }
        }
        it.fingerprint.get()?.as_ref()
    }

    /// The fingerprints of both, if they differ at most in their message indexes. `given` may have
    /// the references of `known` inlined, as Java's Avro serializer sends them.
    pub(crate) fn equivalent<'a>(
        &self,
        given: &'a Version,
        known: &'a Version,
    ) -> Option<[&'a Fingerprint; 2]> {
        let format = given.definition.format;
        let references = |it: &'a Version| BTreeSet::from_iter(&it.definition.references);
        let is_inlined = given.definition.references.is_empty() && format != Format::Json;
        if format != known.definition.format
            || !is_inlined && references(given) != references(known)
        {
            return None;
        }
        let both = [self.fingerprint(given)?, self.fingerprint(known)?];
        (both[0].digest == both[1].digest).then_some(both)
    }

    /// Whether every record that is written with `given` may carry the id of `known`.
    pub(crate) fn is_same(&self, given: &Version, known: &Version) -> bool {
        given.definition == known.definition
            || self.equivalent(given, known).is_some_and(|[one, other]| one == other)
                // A text with entry types comes from Java, whose readers count differently.
                && !(given.definition.text.contains("map_entry") && self.has_two_readings(known))
    }

    /// Whether no reader of `known` takes a record of `given` for another message. It may still
    /// fail to find a nested message, but few records are one.
    pub(crate) fn can_stand_for(&self, given: &Version, known: &Version) -> bool {
        self.equivalent(given, known).is_some_and(|[writer, reader]| {
            !reader.indexes.misreads(&writer.indexes) || self.has_two_readings(known)
        })
    }

    /// Whether both differ in their message indexes, and in nothing else.
    pub(crate) fn is_variant(&self, it: &Version, of: &Version) -> bool {
        it.definition.format == Format::Protobuf
            && self.equivalent(it, of).is_some_and(|[one, other]| one != other)
            && it.contract() == of.contract()
    }

    /// Whether a version is not deleted, or is a variant of one that is not.
    pub(crate) fn is_in_use(&self, it: &Version) -> bool {
        !it.deleted
            || self.versions(&it.subject).rev().any(|of| !of.deleted && self.is_variant(it, of))
    }

    /// Whether clients disagree on the indexes of nested messages, however the maps are spelled.
    pub(crate) fn has_map_before_nested_message(&self, it: &Version) -> bool {
        it.definition.format == Format::Protobuf
            && it.definition.text.contains("map")
            && self.parsed(it).is_ok_and(|schema| {
                schema.has_ambiguous_indexes() || schema.normalized_text().is_some()
            })
    }

    /// Whether clients have been using an id with both ways of counting nested messages.
    fn has_two_readings(&self, it: &Version) -> bool {
        it.origin == Origin::Legacy && self.has_ambiguous_indexes(it)
    }

    /// Whether a `.proto` text has a `map` field before a nested message.
    pub(crate) fn has_ambiguous_indexes(&self, it: &Version) -> bool {
        it.definition.format == Format::Protobuf
            && self.parsed(it).is_ok_and(|it| it.has_ambiguous_indexes())
    }
}
