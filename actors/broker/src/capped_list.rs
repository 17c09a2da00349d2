//! Long lists in a single log line: the first items are listed and the rest are counted.

/// The maximum number of items listed per list.
const MAX_LISTED: usize = 20;

/// A list for a log line, capped at a fixed number of items.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CappedList {
    first: Vec<String>,
    others: usize,
}

impl CappedList {
    /// Adds an item; `text` is called only if the item will be listed.
    pub(crate) fn add(&mut self, text: impl FnOnce() -> String) {
        match self.first.len() {
            0..MAX_LISTED => self.first.push(text()),
            _ => self.others += 1,
        }
    }

    /// Formats the list. Returns `None` if it is empty.
    pub(crate) fn text(&self) -> Option<String> {
        let first = self.first.join(", ");
        match (self.first.is_empty(), self.others) {
            (true, _) => None,
            (_, 0) => Some(first),
            (_, others) => Some(format!("{first} and {others} more")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_names_some_and_counts_the_rest() {
        let mut changed = CappedList::default();
        assert_eq!(changed.text(), None);
        changed.add(|| "t-0=1".to_owned());
        changed.add(|| "t-1=none".to_owned());
        assert_eq!(changed.text().as_deref(), Some("t-0=1, t-1=none"));
        (0..50).for_each(|_| changed.add(|| "x".to_owned()));
        assert!(changed.text().is_some_and(|text| text.ends_with("x and 32 more")));
    }
}
