//! Runs a comparison of JSON Schemas on a thread of its own. The library recurses along every chain
//! of `$ref`, can take very long, and cannot be interrupted.

use std::sync::{Mutex, PoisonError, mpsc};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use serde_json::Value;

use super::document::{Document, depth};
use crate::budget;
use crate::memory::{children, value_memory};

/// Only the pages that a comparison touches take memory, but `RLIMIT_DATA` counts the whole stack.
const BASE_STACK_BYTES: usize = 32 << 20;
const STACK_BYTES_PER_LEVEL: usize = 32 << 10;
const MAX_STACK_BYTES: usize = 1 << 30;
/// A comparison holds each document in about this many forms.
const COPIES: usize = 4;
const TIME_LIMIT: Duration = Duration::from_secs(8);
/// How many comparisons may run on after their time limit before no further one starts.
const MAX_ABANDONED: usize = 2;

static ABANDONED: Mutex<Vec<JoinHandle<()>>> = Mutex::new(Vec::new());

pub(super) fn run<T: Send + 'static>(
    documents: [&Document; 2],
    compare: impl FnOnce([Document; 2]) -> T + Send + 'static,
) -> Result<T, &'static str> {
    let overloaded = |reason: &'static str| {
        budget::set_overloaded(reason);
        reason
    };
    let abandoned = || ABANDONED.lock().unwrap_or_else(PoisonError::into_inner);
    abandoned().retain(|thread| !thread.is_finished());
    if abandoned().len() >= MAX_ABANDONED {
        return Err(overloaded("earlier comparisons are still running on this node"));
    }
    let imports = documents.iter().flat_map(|it| it.imports.0.iter().map(|(_, json)| json));
    let all: Vec<&Value> = imports.chain(documents.iter().map(|it| &it.json)).collect();
    let levels: usize = all.iter().copied().map(max_levels).sum();
    let stack = MAX_STACK_BYTES.min(BASE_STACK_BYTES + levels * STACK_BYTES_PER_LEVEL);
    if budget::is_lowered() && stack > BASE_STACK_BYTES + 2 * budget::limit() {
        return Err(overloaded("this node's memory limit is too low to compare these schemas"));
    }
    let heap = COPIES * all.iter().copied().map(value_memory).sum::<usize>();
    budget::reserve(heap + stack / 8).or(Err("memory is short"))?;
    let documents = documents.map(Document::clone);
    // The thread holds the memory, also after it is abandoned.
    let reservation = budget::take_reservation();
    let (done, result) = mpsc::channel();
    let thread =
        Builder::new().name("ottla-compare".to_owned()).stack_size(stack).spawn(move || {
            _ = done.send(compare(documents));
            drop(reservation);
        });
    let thread = thread.map_err(|_| overloaded("this node cannot start a comparison's thread"))?;
    result.recv_timeout(TIME_LIMIT).map_err(|_| {
        abandoned().push(thread);
        "they are too complex"
    })
}

/// An upper bound of the subschemas on a path through `schema` that follows each reference once.
fn max_levels(schema: &Value) -> usize {
    fn count(json: &Value, test: fn(&Value) -> bool) -> usize {
        usize::from(test(json)) + children(json).map(|it| count(it, test)).sum::<usize>()
    }
    let references = count(schema, |it| {
        ["$ref", "$dynamicRef", "$recursiveRef"].into_iter().any(|keyword| it[keyword].is_string())
    });
    count(schema, Value::is_object).min((references + 1) * depth(schema))
}
