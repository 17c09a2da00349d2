//! Dates in filters. A time is a number of Unix milliseconds there, as a record's timestamp is.

use cel::common::ast::{CallExpr, Expr, LiteralValue, operators};
use cel::{Context, ExecutionError, IdedExpr, Value};
use ottla_config::spelling::{date_ms, time_ms};

/// The name of the variable, and of the function that reads a time.
const TIMESTAMP: &str = "timestamp";
/// What that function is called where its argument depends on the record.
const READ_TIME: &str = "@timestamp";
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
            None => READ_TIME.clone_into(&mut call.func_name),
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

pub(super) fn add_function(context: &mut Context<'_, '_>) {
    // The name cannot conflict with a function of the library.
    _ = context.add_function(READ_TIME, |time: Value| {
        let ms = match time {
            Value::Int(ms) => Some(ms),
            Value::String(text) => date_ms(&text),
            _ => None,
        };
        ms.ok_or_else(|| ExecutionError::function_error(TIMESTAMP, "expected a date of RFC 3339"))
    });
}
