//! Long lists in one line of the log: the first of them are named, and the others are counted.

/// The most that one line names of a kind.
const MOST: usize = 20;

/// What a line is about.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Named {
    first: Vec<String>,
    others: usize,
}

impl Named {
    /// One more; `text` is only made if there is room for it.
    pub(crate) fn add(&mut self, text: impl FnOnce() -> String) {
        match self.first.len() {
            0..MOST => self.first.push(text()),
            _ => self.others += 1,
        }
    }

    /// None if there are none.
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
        let mut changed = Named::default();
        assert_eq!(changed.text(), None);
        changed.add(|| "t-0=1".to_owned());
        changed.add(|| "t-1=none".to_owned());
        assert_eq!(changed.text().as_deref(), Some("t-0=1, t-1=none"));
        (0..50).for_each(|_| changed.add(|| "x".to_owned()));
        assert!(changed.text().is_some_and(|text| text.ends_with("x and 32 more")));
    }
}
