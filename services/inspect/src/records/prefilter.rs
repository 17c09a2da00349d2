//! Rules out most records of a search without parsing them.
//!
//! The filter is evaluated with only the scalar fields of `value`, which are picked out of the JSON
//! text. All else is unknown, and evaluates to an error. In CEL an error spreads unless the result
//! does not depend on it, so `false` here means that the whole filter cannot be true. The text is
//! not validated, because invalid JSON has no fields and does not match either.

use std::sync::atomic::{AtomicBool, Ordering};

use cel::common::ast::Expr;
use cel::common::types::{CelBool, CelInt, CelString};
use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use cel::{Context, IdedExpr, Value};
use memchr::memmem::Finder;

use super::expression::from_json;

/// The variable that stands for all that is not a field.
const UNKNOWN: &str = "@unknown";

/// The names that lead from `value` to a field, each in quotes.
type Path = Vec<Finder<'static>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    NoMatch,
    /// The filter fails, as for a missing field.
    Fails,
    MayMatch,
}

pub(super) struct Prefilter {
    /// The filter, in which each field is a variable that is named by its index in `paths`.
    tree: IdedExpr,
    paths: Vec<Path>,
}

impl Prefilter {
    /// `None` if the filter reads no field of `value`.
    pub(super) fn of(mut tree: IdedExpr) -> Option<Self> {
        let mut paths = Vec::new();
        replace_fields(&mut tree, &mut paths);
        (!paths.is_empty()).then_some(Self { tree, paths })
    }

    pub(super) fn test(&self, context: &Context<'_, '_>, json: &[u8]) -> Verdict {
        let fields = Scalars { paths: &self.paths, json, met_unknown: AtomicBool::new(false) };
        let mut scope = context.new_inner_scope();
        scope.set_variable_resolver(&fields);
        match Value::resolve_val(&self.tree, &scope) {
            Ok(result) if result.downcast_ref::<CelBool>().is_some_and(|it| !*it.inner()) => {
                Verdict::NoMatch
            }
            Err(_) if !fields.met_unknown.load(Ordering::Relaxed) => Verdict::Fails,
            _ => Verdict::MayMatch,
        }
    }
}

fn replace_fields(node: &mut IdedExpr, paths: &mut Vec<Path>) {
    match &mut node.expr {
        Expr::Literal(_) => {}
        Expr::Call(call) => {
            let operands = call.target.as_deref_mut().into_iter().chain(&mut call.args);
            operands.for_each(|it| replace_fields(it, paths));
        }
        Expr::List(list) => list.elements.iter_mut().for_each(|it| replace_fields(it, paths)),
        other => match path_of(other).filter(|path| !path.is_empty()) {
            Some(path) => {
                *other = Expr::Ident(paths.len().to_string());
                paths.push(path);
            }
            None => *other = Expr::Ident(UNKNOWN.to_owned()),
        },
    }
}

fn path_of(node: &Expr) -> Option<Path> {
    match node {
        Expr::Ident(name) if name == "value" => Some(Vec::new()),
        Expr::Select(select) if !select.test => {
            let mut path = path_of(&select.operand.expr)?;
            path.push(Finder::new(&format!("\"{}\"", select.field)).into_owned());
            Some(path)
        }
        _ => None,
    }
}

/// The variables for one record.
struct Scalars<'a> {
    paths: &'a [Path],
    json: &'a [u8],
    /// Whether a variable was left undefined although the record may have it.
    met_unknown: AtomicBool,
}

impl VariableResolver for Scalars<'_> {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        if let Some(path) = variable.parse().ok().and_then(|index: usize| self.paths.get(index)) {
            match path.iter().try_fold(self.json, find_field).map(scalar) {
                Some(Some(value)) => return Some(CowVal::Owned(value)),
                None if !may_escape_names(self.json) => return None,
                _ => {}
            }
        }
        self.met_unknown.store(true, Ordering::Relaxed);
        None
    }
}

/// Whether the text has an escape sequence that could spell the name of a field in a filter.
fn may_escape_names(json: &[u8]) -> bool {
    memchr::memchr_iter(b'\\', json).any(|at| matches!(json.get(at + 1), Some(b'u' | b'/')))
}

/// The text from the value of a field on, if `json` begins with an object that has the field, and
/// no escaped name after it.
fn find_field<'a>(json: &'a [u8], quoted_name: &Finder<'_>) -> Option<&'a [u8]> {
    let [b'{', fields @ ..] = json.trim_ascii_start() else { return None };
    let mut rest = fields;
    let mut depth = 0_usize;
    let mut found = None;
    while let [byte, after @ ..] = rest {
        match byte {
            b'"' => {
                let (string, after) = rest.split_at_checked(string_length(rest)?)?;
                if depth == 0
                    && string == quoted_name.needle()
                    && let [b':', value @ ..] = after.trim_ascii_start()
                {
                    found = Some(value.trim_ascii_start());
                    // Of two fields with one name, the last counts.
                    if quoted_name.find(value).is_none() && !may_escape_names(value) {
                        break;
                    }
                } else if found.is_some()
                    && after.trim_ascii_start().starts_with(b":")
                    && may_escape_names(string)
                {
                    return None;
                }
                rest = after;
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 0 => break,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        rest = after;
    }
    found
}

/// The length of the string that `json` begins with, including its quotes.
fn string_length(json: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', json.get(at..)?)?;
        if json.get(at) == Some(&b'"') {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The value that `json` begins with, unless it is an object or an array.
fn scalar<'a>(json: &'a [u8]) -> Option<Box<dyn Val + 'a>> {
    let first = *json.first()?;
    let length = match first {
        b'{' | b'[' => return None,
        b'"' => string_length(json)?,
        _ => memchr::memchr2(b',', b'}', json)?,
    };
    let text = str::from_utf8(json.get(..length)?).ok()?;
    if first == b'"' && !text.contains('\\') {
        return Some(Box::new(CelString::from(text.trim_matches('"'))));
    }
    if first.is_ascii_digit()
        && let Ok(number) = text.parse::<i64>()
    {
        return Some(Box::new(CelInt::from(number)));
    }
    let value: Box<dyn Val> = from_json(text, &None)?.try_into().ok()?;
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::super::expression::Expression;
    use super::Verdict::{Fails, MayMatch, NoMatch};
    use super::*;

    #[test]
    fn only_records_that_do_not_match_are_ruled_out() {
        for (filter, json, expected) in [
            ("value.id == 7", r#"{"id":8}"#, NoMatch),
            ("value.id == 7", r#" { "id" : 7.0 } "#, MayMatch),
            ("value.id == 7", r#"{"a":[{"id":8}],"b":"id","c":"\"}\\","id":7}"#, MayMatch),
            ("value.id == 7", r#"{"id":8,"id":7}"#, MayMatch),
            ("value.id == 7", r#"{"\u0069d":7}"#, MayMatch),
            ("value.id == 7", r#"{"id":8,"\u0069d":7}"#, MayMatch),
            ("value.id == 7", r#"{"a":{"id":7}}"#, Fails),
            ("value.a.id == 7", r#"{"a":{"id":-7},"id":7}"#, NoMatch),
            ("value.a.id == 7", r#"{"a":null,"id":7}"#, Fails),
            ("value.a.startsWith('x')", r#"{"a":"\u0078"}"#, MayMatch),
            ("value.a.matches('^x') || value.a in ['y']", r#"{"a":"z"}"#, NoMatch),
            ("has(value.a) && value.a", r#"{"a":false}"#, NoMatch),
            ("!has(value.a) || value.a", "{}", MayMatch),
            ("value.a[0] == 1", r#"{"a":[1]}"#, MayMatch),
            ("value.b || value.a.all(value, value.b)", r#"{"a":[{"b":true}],"b":false}"#, MayMatch),
        ] {
            let expression = Expression::parse(filter).unwrap();
            let context = expression.context();
            let deadline = Instant::now() + Duration::from_secs(600);
            let prefilter = Prefilter::of(expression.tree().clone()).unwrap();
            assert_eq!(prefilter.test(&context, json.as_bytes()), expected, "{filter} on {json}");
            let whole =
                expression.test(&context, deadline, |_, fields| from_json(json, fields).unwrap());
            assert_eq!(whole.ok(), (expected != Fails).then_some(expected == MayMatch), "{filter}");
        }
    }
}
