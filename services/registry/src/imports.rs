//! Collects the direct and indirect references of a schema, from whichever source the caller has.

use std::collections::{BTreeSet, VecDeque};

use ottla_schema::{Definition, Import, Reference};

use crate::error::{Result, TOO_LARGE, fail};
use crate::subject;

pub(crate) const MAX_IMPORTS: usize = 500;
const MAX_IMPORTED_BYTES: usize = 8 << 20;

#[derive(Default)]
pub(crate) struct Imports {
    pub(crate) found: Vec<Import>,
    pending: VecDeque<Reference>,
    seen: BTreeSet<Reference>,
    bytes: usize,
}

impl Imports {
    pub(crate) fn of(subject: &str, definition: &Definition) -> Self {
        let mut imports = Self::default();
        imports.queue(subject, definition);
        imports
    }

    fn queue(&mut self, user: &str, definition: &Definition) {
        let all = definition.references.iter();
        let all = all.map(|it| {
            Reference::new(&it.name, subject::relative_to(user, &it.subject), it.version)
        });
        self.pending.extend(all.filter(|it| self.seen.insert(it.clone())));
    }

    /// The next reference to look up and [`add`](Self::add).
    pub(crate) fn missing(&mut self) -> Option<Reference> {
        self.pending.pop_front()
    }

    pub(crate) fn add(&mut self, reference: Reference, definition: &Definition) -> Result<()> {
        self.queue(&reference.subject, definition);
        self.bytes += definition.text.len();
        if self.seen.len() > MAX_IMPORTS || self.bytes > MAX_IMPORTED_BYTES {
            return fail(
                TOO_LARGE,
                format!("a schema may use {MAX_IMPORTS} others, of 8 MiB in all"),
            );
        }
        self.found.push(Import { name: reference.name, text: definition.text.clone() });
        Ok(())
    }
}
