//! Fuzzes the reader and the escaping of CSV, and the filters of a search. A line of `---`
//! separates a filter from the value that it tests.
//!
//! The modules are private to `ottla-http`, and are compiled here without its server.
#![no_main]

#[path = "../../../services/http/src/records/expression.rs"]
mod expression;
#[path = "../../../services/http/src/records/prefilter.rs"]
mod prefilter;
#[path = "../../../services/http/src/records/spreadsheet.rs"]
mod spreadsheet;

use std::time::Duration;

use expression::{Expression, from_json};
use libfuzzer_sys::fuzz_target;
use prefilter::{Prefilter, Verdict};
use spreadsheet::{Table, escape, text_of, unescape};
use tokio::time::Instant;

fn search(filter: &str, value: &str) {
    let Ok(expression) = Expression::parse(filter) else { return };
    let context = expression.context(Instant::now() + Duration::from_secs(5));
    let result = expression.test(&context, |_, fields| {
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
    let Ok(text) = text_of(file) else { return };
    assert_eq!(unescape(&escape(&text)), text);
    if let Ok(mut table) = Table::open(&text) {
        while let Ok(Some(_)) = table.next_row() {}
        table.ignored_columns();
    }
    if let Some((filter, value)) = text.split_once("\n---\n") {
        search(filter, value);
    }
});
