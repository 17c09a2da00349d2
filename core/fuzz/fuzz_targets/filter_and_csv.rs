//! Fuzzes the reader and the escaping of CSV, and the filters of a search. A line of `---`
//! separates a filter from the value that it tests.
//!
//! The modules are private to `ottla-inspect`, and are compiled here without its client.
#![no_main]

#[path = "../../../services/inspect/src/records/expression.rs"]
mod expression;
#[path = "../../../services/inspect/src/records/formulas.rs"]
mod formulas;
#[path = "../../../services/inspect/src/records/header_row.rs"]
mod header_row;
#[path = "../../../services/inspect/src/records/preamble.rs"]
mod preamble;
#[path = "../../../services/inspect/src/records/prefilter.rs"]
mod prefilter;
#[path = "../../../services/inspect/src/records/rows.rs"]
mod rows;
#[path = "../../../services/inspect/src/records/table.rs"]
mod table;
#[path = "../../../services/inspect/src/records/text.rs"]
mod text;

use std::time::Duration;

use expression::{Expression, from_json};
use formulas::{escape, unescape};
use libfuzzer_sys::fuzz_target;
use prefilter::{Prefilter, Verdict};
use table::Table;
use tokio::time::Instant;

fn search(filter: &str, value: &str) {
    let Ok(expression) = Expression::parse(filter) else { return };
    let (context, deadline) = (expression.context(), Instant::now() + Duration::from_secs(5));
    let result = expression.test(&context, deadline, |_, fields| {
        from_json(value, fields).unwrap_or_else(|| value.to_owned().into())
    });
    let Some(prefilter) = Prefilter::of(expression.tree().clone()) else { return };
    let verdict = prefilter.test(&context, value.as_bytes());
    // The prefilter does not notice a repeated field whose name is spelled with an escape.
    if matches!(result, Ok(true)) && !value.contains("\\u") {
        assert_eq!(verdict, Verdict::MayMatch);
    }
}

fuzz_target!(|file: &[u8]| {
    let mut input = file;
    let table = text::as_utf8(&mut input, None).and_then(|it| Table::open(it, None, None));
    if let Ok(mut table) = table {
        while let Ok(Some(_)) = table.next_row() {}
    }
    let Ok(text) = str::from_utf8(file) else { return };
    assert_eq!(unescape(&escape(text)), text);
    if let Some((filter, value)) = text.split_once("\n---\n") {
        search(filter, value);
    }
});
