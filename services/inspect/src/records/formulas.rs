//! Escapes what a spreadsheet would run as a formula.

const FORMULA_SIGNS: [char; 4] = ['=', '+', '-', '@'];
/// A spreadsheet that does not split at commas ignores our quotes, and begins a cell after these.
const CELL_BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// Puts an apostrophe wherever a spreadsheet could see the start of a formula.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = edit_inner_formulas(text, |reversed| reversed.push('\''));
    if escaped.trim_start().starts_with(|it: char| it == '\'' || FORMULA_SIGNS.contains(&it)) {
        escaped.insert(0, '\'');
    }
    escaped
}

/// Reverses [`escape`].
pub(super) fn unescape(cell: &str) -> String {
    edit_inner_formulas(cell.strip_prefix('\'').unwrap_or(cell), |reversed| {
        if reversed.ends_with('\'') {
            reversed.pop();
        }
    })
}

/// Copies `text` from its end, and calls `edit` with the reversed copy on reaching a cell break
/// that a formula follows.
fn edit_inner_formulas(text: &str, edit: fn(&mut String)) -> String {
    if !text.contains(CELL_BREAKS) {
        return text.to_owned();
    }
    let mut reversed = String::with_capacity(text.len());
    let mut formula_follows = false;
    for letter in text.chars().rev() {
        if formula_follows && CELL_BREAKS.contains(&letter) {
            edit(&mut reversed);
            formula_follows = false;
        } else if !letter.is_whitespace() && !matches!(letter, '"' | '\'') {
            formula_follows = FORMULA_SIGNS.contains(&letter);
        }
        reversed.push(letter);
    }
    reversed.chars().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_an_escaped_text_is_a_formula() {
        let letters = ['=', ';', '\n', '\'', '"', ' ', 'a'];
        for number in 0..7_usize.pow(5) {
            let text: String = (0..5).map(|at| letters[number / 7_usize.pow(at) % 7]).collect();
            let escaped = escape(&text);
            assert_eq!(unescape(&escaped), text);
            assert!(escaped.split(CELL_BREAKS).all(|it| !it.trim().starts_with('=')), "{escaped}");
        }
    }
}
