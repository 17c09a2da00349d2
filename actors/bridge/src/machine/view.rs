//! The znodes that were read for one round of planning.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::znode::{Read, Value, ZkError, Znode};

/// Why there is no plan yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Blocked {
    /// A znode has not been read; [`View::take_missing`] names it.
    Unread,
    /// A read has failed.
    Failed(ZkError),
}

/// Lets a planner be a plain function: it asks for what it needs, and is run again once that has
/// been read. Reads that are asked for before the first `?` share a round trip, in that order.
#[derive(Default)]
pub(crate) struct View {
    values: BTreeMap<Read, Result<Value, ZkError>>,
    asked: RefCell<Vec<Read>>,
}

impl View {
    pub(crate) fn insert(&mut self, read: Read, value: Result<Value, ZkError>) {
        self.values.insert(read, value);
    }

    /// The reads that were asked for since the last call, in order.
    pub(super) fn take_asked(&self) -> Vec<Read> {
        self.asked.take()
    }

    pub(super) fn has(&self, read: &Read) -> bool {
        self.values.contains_key(read)
    }

    /// Those of [`Self::take_asked`] that have no result yet.
    pub(crate) fn take_missing(&self) -> Vec<Read> {
        self.take_asked().into_iter().filter(|read| !self.has(read)).collect()
    }

    fn value(&self, read: Read) -> Result<&Value, Blocked> {
        let found = self.values.get(&read);
        self.asked.borrow_mut().push(read);
        found.ok_or(Blocked::Unread)?.as_ref().map_err(|error| Blocked::Failed(error.clone()))
    }

    pub(super) fn get(&self, path: &str) -> Result<Option<&Znode>, Blocked> {
        let value = self.value(Read::Data(path.to_owned()))?;
        Ok(if let Value::Data(znode) = value { Some(znode) } else { None })
    }

    pub(super) fn get_all<P: AsRef<str>>(
        &self,
        paths: impl IntoIterator<Item = P>,
    ) -> Result<Vec<Option<&Znode>>, Blocked> {
        let each: Vec<_> = paths.into_iter().map(|path| self.get(path.as_ref())).collect();
        each.into_iter().collect()
    }

    /// The children of `path`; `None` if it does not exist.
    pub(super) fn list(&self, path: &str) -> Result<Option<&[String]>, Blocked> {
        let value = self.value(Read::Children(path.to_owned()))?;
        Ok(if let Value::Children(names) = value { Some(names) } else { None })
    }

    pub(super) fn children(&self, path: &str) -> Result<&[String], Blocked> {
        Ok(self.list(path)?.unwrap_or_default())
    }

    /// Like [`Self::get`], but lists the parent first, so that the znode's creation is noticed.
    pub(super) fn get_listed(&self, parent: &str, path: &str) -> Result<Option<&Znode>, Blocked> {
        let (listed, found) = (self.list(parent), self.get(path));
        listed.and(found)
    }

    /// The paths below `path`, children before their parents.
    pub(super) fn descendants(&self, path: &str) -> Result<Vec<String>, Blocked> {
        let (mut all, mut level) = (Vec::new(), vec![path.to_owned()]);
        while !level.is_empty() {
            let listed: Vec<_> = level.iter().map(|path| self.children(path)).collect();
            let mut next = Vec::new();
            for (parent, names) in level.iter().zip(listed) {
                next.extend(names?.iter().map(|name| format!("{parent}/{name}")));
            }
            all.extend(next.iter().cloned());
            level = next;
        }
        all.reverse();
        Ok(all)
    }
}
