//! Collects the rows of one table into as few statements as keep the order of each key.

use std::borrow::Cow;
use std::ops::Range;

use ottla_wire::base::HashMap;

/// How many of the last groups a row may join, which bounds the search.
const OPEN_GROUPS: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Verb {
    #[default]
    Insert,
    Upsert,
    /// An upsert that lacks unchanged columns. `ON CONFLICT` would reject it if one is NOT NULL.
    Merge,
    Update,
    Delete,
    /// Deletes one of the rows that equal the given one, in a table without a key.
    DeleteOne,
    Truncate,
}

/// What the rows of one statement have in common.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Shape {
    pub(super) verb: Verb,
    /// Positions in the table. The key's come first.
    pub(super) columns: Vec<usize>,
    pub(super) keys: usize,
}

/// The rows of one statement, as lines of `COPY`'s text format.
#[derive(Default)]
pub(super) struct Group {
    pub(super) shape: Shape,
    text: String,
    /// A row that a later one has replaced is empty.
    rows: Vec<Range<usize>>,
}

impl Group {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn text(&self) -> Cow<'_, str> {
        match self.rows.iter().any(Range::is_empty) {
            true => self.rows.iter().map(|row| &self.text[row.clone()]).collect(),
            false => Cow::Borrowed(&self.text),
        }
    }

    /// The rows as one array literal for each column.
    pub(super) fn arrays(&self) -> Vec<String> {
        let mut arrays = vec![String::new(); self.shape.columns.len()];
        for line in self.text().split_terminator('\n') {
            for (array, cell) in arrays.iter_mut().zip(line.split('\t')) {
                array.push(if array.is_empty() { '{' } else { ',' });
                push_element(array, cell);
            }
        }
        arrays.into_iter().map(|array| array + "}").collect()
    }
}

/// Escapes the cell at `start` for `COPY`.
pub(super) fn escape(line: &mut String, start: usize) {
    // Without an early exit, the compiler tests many bytes at once.
    if line[start..].bytes().fold(false, |found, byte| found | (byte == b'\\') | (byte < 14)) {
        for c in line.split_off(start).chars() {
            match c {
                '\\' => line.push_str("\\\\"),
                '\n' => line.push_str("\\n"),
                '\r' => line.push_str("\\r"),
                '\t' => line.push_str("\\t"),
                _ => line.push(c),
            }
        }
    }
}

fn push_element(array: &mut String, cell: &str) {
    if cell == "\\N" {
        return array.push_str("NULL");
    }
    array.push('"');
    let mut chars = cell.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => array.push_str("\\\""),
            '\\' => array.push_str(match chars.next() {
                Some('n') => "\n",
                Some('r') => "\r",
                Some('t') => "\t",
                _ => "\\\\",
            }),
            _ => array.push(c),
        }
    }
    array.push('"');
}

#[derive(Clone, Copy)]
struct Place {
    group: usize,
    row: usize,
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) groups: Vec<Group>,
    latest: HashMap<Box<str>, Place>,
    /// Groups before this one take no more rows: a statement for all keys follows them.
    barrier: usize,
}

impl Batch {
    /// Keeps the next line behind all earlier ones.
    pub(super) fn seal(&mut self) {
        self.barrier = self.barrier.max(self.groups.len().saturating_sub(1));
    }

    /// Adds a line. `key` is `None` if the line's order among the others does not matter.
    pub(super) fn push(&mut self, shape: &Shape, line: &str, key: Option<&str>) {
        let previous = key.and_then(|key| self.latest.get(key).copied());
        let count = self.groups.len();
        if matches!(shape.verb, Verb::DeleteOne | Verb::Truncate) {
            self.barrier = count + 1;
        }
        let first = previous.map_or(0, |it| it.group).max(self.barrier);
        let mut open = (first..count).rev().take(OPEN_GROUPS);
        let index = open.find(|it| self.groups[*it].shape == *shape).unwrap_or(count);
        if index == count {
            self.groups.push(Group { shape: shape.clone(), ..Group::default() });
        }
        let group = &mut self.groups[index];
        // One statement cannot change a row twice, and the later line overwrites the same columns.
        if let Some(previous) =
            previous.filter(|it| it.group == index && shape.verb != Verb::Insert)
        {
            group.rows[previous.row] = 0..0;
        }
        if let Some(key) = key {
            self.latest.insert(key.into(), Place { group: index, row: group.rows.len() });
        }
        group.rows.push(group.text.len()..group.text.len() + line.len());
        group.text.push_str(line);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn apply(table: &mut BTreeMap<String, String>, verb: Verb, line: &str) {
        let (key, value) = line.trim_end().split_once('\t').unwrap();
        match verb {
            Verb::Upsert => drop(table.insert(key.into(), value.into())),
            Verb::Delete => drop(table.remove(key)),
            _ => table.clear(),
        }
    }

    #[test]
    fn every_short_history_ends_as_if_applied_row_by_row() {
        for history in 0..6_usize.pow(5) {
            let (mut batch, mut expected, mut actual) =
                (Batch::default(), BTreeMap::new(), BTreeMap::new());
            for step in 0..5 {
                let choice = history / 6_usize.pow(step) % 6;
                let verb = [Verb::Upsert, Verb::Delete, Verb::Truncate][choice / 2];
                let line = format!("{}\t{step}\n", choice % 2);
                apply(&mut expected, verb, &line);
                batch.push(&Shape { verb, columns: vec![0, 1], keys: 1 }, &line, Some(&line[..1]));
            }
            for group in &batch.groups {
                // A statement applies its rows in any order.
                group.text().lines().rev().for_each(|it| apply(&mut actual, group.shape.verb, it));
            }
            assert_eq!(actual, expected, "history {history}");
        }
    }
}
