//! Checks keys and values against a topic's rules, for the broker.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use ottla_config::{SchemaRule, SubjectStrategy};
use ottla_schema::{Part, Schema, SchemaId};

use crate::Registry;
use crate::error::{NO_SCHEMA, Result, error};
use crate::registry::framed;
use crate::state::{State, Version};

/// Checks the keys or the values of one batch. It never waits for the registry, so an error that
/// [is not found](crate::RegistryError::is_not_found) only counts after [`Registry::sync`].
pub struct Checker<'a> {
    registry: &'a Registry,
    topic: &'a str,
    part: Part,
    rule: SchemaRule,
    /// The ids and record names that have passed, with their schema if payloads are checked.
    accepted: BTreeMap<(SchemaId, String), Option<Arc<Schema>>>,
}

impl Registry {
    /// Waits until checkers know every change that was acknowledged before this call.
    #[doc(hidden)]
    pub async fn sync(&self) -> Result<()> {
        if let Some(store) = self.store() { store.sync().await } else { Ok(()) }
    }

    /// Returns a checker. That of a remote registry knows no schema.
    #[doc(hidden)]
    #[must_use]
    pub fn checker<'a>(&'a self, topic: &'a str, part: Part, rule: SchemaRule) -> Checker<'a> {
        Checker { registry: self, topic, part, rule, accepted: BTreeMap::new() }
    }

    /// Reads a version that has `id`, is in use, and is under `subject` if that is given.
    fn registered<T>(
        &self,
        id: SchemaId,
        subject: Option<&str>,
        read: impl FnOnce(&State, &Version) -> Result<T>,
    ) -> Result<T> {
        let missing = || {
            let place = subject.unwrap_or("any subject");
            error(NO_SCHEMA, format!("schema {id} is not registered under {place}"))
        };
        let state = self.store().ok_or_else(missing)?.state();
        let found = state
            .with_id("", id)
            .find(|it| subject.is_none_or(|name| it.subject == name) && state.is_in_use(it));
        read(&state, found.ok_or_else(missing)?)
    }
}

impl Checker<'_> {
    /// Checks a key or value that is not null. `header` is the record's [`Part::header`].
    pub fn check(&mut self, bytes: &[u8], header: Option<&[u8]>) -> Result<()> {
        let Self { registry, topic, part, rule, .. } = *self;
        let framed = framed(bytes, header)?;
        let name = match rule.strategy {
            SubjectStrategy::Topic => String::new(),
            _ => registry.registered(framed.id, None, State::parsed)?.record_name(&framed)?,
        };
        let schema = match self.accepted.entry((framed.id, name)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let subject = match rule.strategy {
                    SubjectStrategy::Topic => part.subject(topic),
                    SubjectStrategy::Record => new.key().1.clone(),
                    SubjectStrategy::TopicRecord => format!("{topic}-{}", new.key().1),
                };
                new.insert(registry.registered(framed.id, Some(&subject), |state, version| {
                    rule.payload.then(|| state.parsed(version)).transpose()
                })?)
            }
        };
        Ok(schema.as_ref().map_or(Ok(()), |schema| schema.validate(&framed))?)
    }
}
