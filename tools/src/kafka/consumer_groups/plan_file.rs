//! The CSV format of `--from-file` and `--export`: `topic,partition,offset`, preceded by the group
//! if there are several.

use std::str::FromStr;

use ottla_wire::base::TopicPartition;

use super::print::NewOffset;

/// A CSV cell with more characters than this is always quoted, as by Jackson, the library that
/// Kafka's tool uses.
const ALWAYS_QUOTED: usize = 24;

/// The hint on the expected line format.
const FORM: &str = "write topic,partition,offset";

/// The offsets of each group, in file order.
pub(crate) type Plan = Vec<(String, Vec<NewOffset>)>;

/// Parses a `--from-file` CSV into the offsets of each group. `only` is the group if the command
/// line names exactly one; the file may then omit the group column. Also returns the numbers of the
/// lines that give a partition a different offset than an earlier line.
///
/// # Errors
/// Returns the line number and the reason if a line is malformed.
pub(crate) fn read(text: &str, only: Option<&str>) -> Result<(Plan, Vec<usize>), (usize, String)> {
    let text = text.trim_end_matches(['\n', '\r']);
    let first = text.split('\n').next().unwrap_or_default();
    // The first line decides whether the file has a group column.
    let only = only.filter(|_| cells(first).is_ok_and(|cells| without_group(&cells).is_ok()));
    let (mut plan, mut repeated) = (Plan::new(), Vec::new());
    for (number, line) in (1..).zip(text.split('\n')) {
        let (group, (partition, offset)) = row(line, only).map_err(|why| (number, why))?;
        if put(&mut plan, group, partition, offset).is_some_and(|earlier| earlier != offset) {
            repeated.push(number);
        }
    }
    Ok((plan, repeated))
}

/// Returns the number of the first line that names the partition.
pub(crate) fn line_of(text: &str, partition: &TopicPartition) -> Option<usize> {
    let named = |line| Some(without_group(cells(line).ok()?.last_chunk::<3>()?).ok()?.0);
    text.split('\n').position(|line| named(line).as_ref() == Some(partition)).map(|at| at + 1)
}

/// Parses one line into a group, a partition and its offset.
fn row(line: &str, only: Option<&str>) -> Result<(String, NewOffset), String> {
    let cells = cells(line)?;
    let is_number = |cell: &str| cell.trim().parse::<i64>().is_ok();
    // A line like `group,topic,0,` lacks its offset. Report that here, because `cells` has dropped
    // the empty last cell as if it were a spreadsheet's padding.
    if let [_, topic, partition] = &cells[..]
        && !is_number(topic)
        && is_number(partition)
        && all_cells(line)?.len() > 3
    {
        return Err("an offset is missing".to_owned());
    }
    match (only, cells.split_first()) {
        (_, None) => Err(format!("the line is empty: {FORM}")),
        (Some(group), _) => Ok((group.to_owned(), without_group(&cells)?)),
        // A line has a group column only if it has more than three cells. A shorter line goes to
        // the next arm, which reports a malformed line in preference to a missing group.
        (None, Some((group, rest))) if cells.len() > 3 => Ok((group.clone(), without_group(rest)?)),
        _ => {
            without_group(&cells).and_then(|_| Err(format!("the group column is missing: {line}")))
        }
    }
}

/// Sets a partition's offset in the plan and returns the previous one.
fn put(plan: &mut Plan, group: String, partition: TopicPartition, offset: i64) -> Option<i64> {
    let place = plan.iter().position(|(known, _)| *known == group).unwrap_or_else(|| {
        plan.push((group, Vec::new()));
        plan.len() - 1
    });
    let (_, offsets) = plan.get_mut(place)?;
    if let Some((_, known)) = offsets.iter_mut().find(|(known, _)| *known == partition) {
        return Some(std::mem::replace(known, offset));
    }
    offsets.push((partition, offset));
    None
}

/// Parses the cells `topic,partition,offset`.
fn without_group(cells: &[String]) -> Result<NewOffset, String> {
    let [topic, partition, offset] = cells else {
        return Err(format!("{FORM}, not {}", cells.join(",")));
    };
    let partition = number(partition, "a partition")?;
    Ok((TopicPartition::new(topic.as_str(), partition), number(offset, "an offset")?))
}

fn number<T: FromStr + PartialOrd + Default>(cell: &str, what: &str) -> Result<T, String> {
    if cell.trim().is_empty() {
        return Err(format!("{what} is missing"));
    }
    let number = cell.trim().parse().ok().filter(|number| *number >= T::default());
    number
        .ok_or_else(|| format!("'{}' is not {what}: expected a non-negative integer", cell.trim()))
}

/// Splits a line into cells, dropping the empty ones that spreadsheets add after the last column.
fn cells(line: &str) -> Result<Vec<String>, String> {
    let mut cells = all_cells(line)?;
    while cells.len() > 3 && cells.last().is_some_and(|cell| cell.trim().is_empty()) {
        cells.pop();
    }
    Ok(cells)
}

/// Splits a line into cells. A cell may be quoted, with quotes inside it doubled.
fn all_cells(line: &str) -> Result<Vec<String>, String> {
    let line = line.strip_suffix('\r').unwrap_or(line);
    let mut cells = Vec::new();
    if line.is_empty() {
        return Ok(cells);
    }
    let mut rest = line;
    loop {
        let trimmed = rest.trim_start();
        let after = match trimmed.strip_prefix('"') {
            Some(quoted) => {
                let (cell, after) = quoted_cell(quoted)?;
                cells.push(cell);
                after
            }
            None => {
                let end = rest.find(',').unwrap_or(rest.len());
                let (cell, after) = rest.split_at(end);
                cells.push(cell.to_owned());
                after
            }
        };
        match after.strip_prefix(',') {
            Some(next) => rest = next,
            None => return Ok(cells),
        }
    }
}

fn quoted_cell(mut rest: &str) -> Result<(String, &str), String> {
    let mut cell = String::new();
    loop {
        let end = rest.find('"').ok_or("a quote is not closed")?;
        let (piece, after) = rest.split_at(end);
        cell.push_str(piece);
        let after = after.get(1..).unwrap_or_default();
        match after.strip_prefix('"') {
            Some(more) => {
                cell.push('"');
                rest = more;
            }
            None => return Ok((cell, after.trim_start())),
        }
    }
}

/// Formats the lines that `--export` prints, each with a newline.
pub(crate) fn write(groups: &[(String, Vec<NewOffset>)], with_group: bool) -> String {
    let mut text = String::new();
    for (group, offsets) in groups {
        for (at, offset) in offsets {
            if with_group {
                text.push_str(&format!("{},", quoted(group)));
            }
            text.push_str(&format!("{},{},{offset}\n", quoted(&at.topic), at.partition));
        }
    }
    text
}

/// Quotes a CSV cell when Jackson, which Kafka's tool uses, would: if the text is longer than
/// `ALWAYS_QUOTED`, or has a character that is at or below the comma in ASCII order.
fn quoted(text: &str) -> String {
    let needs = text.chars().count() > ALWAYS_QUOTED || text.chars().any(|c| c <= ',');
    if needs { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition::new(topic, partition)
    }

    #[test]
    fn both_forms_are_read() {
        let short = read("t1,0,1\nt1,1,0\n", Some("g")).unwrap().0;
        assert_eq!(short, [("g".to_owned(), vec![(at("t1", 0), 1), (at("t1", 1), 0)])]);
        let long = read("g1,t1,0,1\ng2,\"t,1\",1,0", Some("g1")).unwrap().0;
        assert_eq!(long[0], ("g1".to_owned(), vec![(at("t1", 0), 1)]));
        assert_eq!(long[1], ("g2".to_owned(), vec![(at("t,1", 1), 0)]));
        // When no single group is named (`only` is `None`), each line must have a group column.
        assert!(read("t1,0,1", None).is_err());
    }

    #[test]
    fn lines_are_read_as_spreadsheets_write_them_and_the_last_one_wins() {
        for text in ["t,0,2,", "t,0,2,,\r\n", "t,0,1\r\nt, 0 , 2 \r\n\r\n", "\"t\",\"0\",\"2\""] {
            let plan = read(text, Some("g")).map(|(plan, _)| plan);
            assert_eq!(plan, Ok(vec![("g".to_owned(), vec![(at("t", 0), 2)])]), "{text}");
        }
        assert_eq!(read("t,0,1\nt,0,1\nt,1,5\nt,0,2", Some("g")).unwrap().1, [4]);
    }

    #[test]
    fn wrong_lines_are_named() {
        for (text, line, why) in [
            ("t1,0,1\nt1,x,1\n", 2, "'x' is not a partition"),
            ("t,0,-1", 1, "'-1' is not an offset"),
            ("t,0,", 1, "an offset is missing"),
            ("g,t,0,1\nh,t,0,", 2, "an offset is missing"),
            ("t,0", 1, "not t,0"),
            ("t;0;25\r\n", 1, "not t;0;25"),
            ("t,1E+01,1", 1, "'1E+01' is not a partition"),
            ("t,0,1\n\nt,1,1", 2, "write topic,partition,offset"),
            ("g,t,0,1,2\n", 1, "write topic"),
            ("g,t,99999999999,1\n", 1, "is not a partition"),
            ("\"t,0,1\n", 1, "a quote is not closed"),
            ("", 1, "the line is empty: write topic"),
        ] {
            let (at, said) = read(text, Some("g")).unwrap_err();
            assert!(at == line && said.contains(why), "{text}: {at}, {said}");
        }
    }

    #[test]
    fn plans_round_trip() {
        let offsets = vec![(at("a.long_topic_name_for_width", 0), 0), (at("t1", 2), 7)];
        let groups = [("my group".to_owned(), offsets)];
        assert_eq!(write(&groups, false), "\"a.long_topic_name_for_width\",0,0\nt1,2,7\n");
        let long = write(&groups, true);
        assert_eq!(long, "\"my group\",\"a.long_topic_name_for_width\",0,0\n\"my group\",t1,2,7\n");
        assert_eq!(read(&long, Some("my group")).unwrap().0, groups);
    }
}
