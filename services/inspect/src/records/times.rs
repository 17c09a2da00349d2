//! Dates in filters. A time is a number of Unix milliseconds there, as a record's timestamp is.

use std::collections::BTreeMap;
use std::sync::Arc;

use cel::common::ast::{CallExpr, Expr, LiteralValue, operators};
use cel::objects::{Key, Map};
use cel::{Context, ExecutionError, IdedExpr, Value};
use ottla_config::spelling::{date_ms, time_ms};
use ottla_schema::StoredTime;

/// The name of the variable, and of the function that reads a time.
const TIMESTAMP: &str = "timestamp";
/// What that function is called where its argument depends on the record.
const READ_TIME: &str = "@timestamp";
/// The second argument of [`READ_TIME`], which [`of_record`] makes. Fields stay plain numbers for
/// the rest of the filter, so the function finds their unit by the number.
pub(super) const RECORD_TIMES: &str = "@times";
const COMPARISONS: [&str; 6] = [
    operators::EQUALS,
    operators::NOT_EQUALS,
    operators::GREATER,
    operators::GREATER_EQUALS,
    operators::LESS,
    operators::LESS_EQUALS,
];

/// Replaces `timestamp("…")`, and a string that is compared with a time, by its milliseconds.
pub(super) fn resolve(node: &mut IdedExpr, now_ms: i64) -> Result<(), String> {
    let Expr::Call(call) = &mut node.expr else { return Ok(()) };
    if COMPARISONS.contains(&call.func_name.as_str()) && call.args.iter().any(is_time) {
        for operand in &mut call.args {
            if let Some(ms) = constant(operand, now_ms)? {
                operand.expr = ms;
            }
        }
    } else if let Some(argument) = argument_of_timestamp(call) {
        match constant(argument, now_ms)? {
            Some(ms) => node.expr = ms,
            None => {
                READ_TIME.clone_into(&mut call.func_name);
                call.args.push(IdedExpr { id: 0, expr: Expr::Ident(RECORD_TIMES.to_owned()) });
            }
        }
    }
    Ok(())
}

fn argument_of_timestamp(call: &CallExpr) -> Option<&IdedExpr> {
    let [argument] = &call.args[..] else { return None };
    (call.func_name == TIMESTAMP && call.target.is_none()).then_some(argument)
}

fn is_time(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Ident(name) => name == TIMESTAMP,
        Expr::Call(call) => argument_of_timestamp(call).is_some(),
        _ => false,
    }
}

/// The milliseconds of a quoted time.
fn constant(node: &IdedExpr, now_ms: i64) -> Result<Option<Expr>, String> {
    if let Expr::Literal(LiteralValue::String(text)) = &node.expr {
        return Ok(Some(Expr::Literal(LiteralValue::Int(time_ms(text.inner(), now_ms)?.into()))));
    }
    // `2026-12-01` is 2013, which every record comes after.
    match minuend(node).and_then(minuend).map(|it| &it.expr) {
        Some(Expr::Literal(LiteralValue::Int(year))) if *year.inner() < 10_000 => {
            Err("write a date in quotes, as in \"2026-01-31\"".to_owned())
        }
        _ => Ok(None),
    }
}

fn minuend(node: &IdedExpr) -> Option<&IdedExpr> {
    let Expr::Call(call) = &node.expr else { return None };
    call.args.first().filter(|_| call.func_name == operators::SUBSTRACT)
}

/// The milliseconds of each number whose unit a record's schemas state; null if they state two.
pub(super) fn of_record(times: impl IntoIterator<Item = StoredTime>) -> Value {
    let mut known = BTreeMap::new();
    for StoredTime { number, ms } in times {
        known.entry(number).or_insert(Some(ms)).take_if(|other| *other != ms);
    }
    let entries = known.into_iter().map(|(number, ms)| (Key::Int(number), ms.into()));
    Value::Map(Map { map: Arc::new(entries.collect()) })
}

/// A number without a stated unit counts milliseconds, unless it is a time of our era only in
/// another unit.
fn milliseconds_by_size(number: i64) -> i64 {
    match number {
        100_000_000..10_000_000_000 => number * 1000,
        1_000_000_000_000_000..10_000_000_000_000_000 => number / 1000,
        1_000_000_000_000_000_000..9_000_000_000_000_000_000 => number / 1_000_000,
        _ => number,
    }
}

pub(super) fn add_function(context: &mut Context<'_, '_>) {
    // The name cannot conflict with a function of the library.
    _ = context.add_function(READ_TIME, |time: Value, known: Value| {
        let ms = match (&time, &known) {
            (Value::Int(number), Value::Map(known))
                if let Some(ms) = known.map.get(&Key::Int(*number)) =>
            {
                match ms {
                    Value::Int(ms) => Ok(*ms),
                    _ => Err("the record has this number in two units"),
                }
            }
            (Value::Int(number), _) => Ok(milliseconds_by_size(*number)),
            (Value::String(text), _) if let Some(ms) = date_ms(text) => Ok(ms),
            _ => Err("expected a date of RFC 3339"),
        };
        ms.map_err(|reason| ExecutionError::function_error(TIMESTAMP, reason))
    });
}
