//! Filters in the Common Expression Language, restricted so that their cost is bounded.
//!
//! The interpreter does not limit the size of values. So a loop may only test the items of a
//! record's own lists. A deadline interrupts it.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::catch_unwind;
use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, operators};
use cel::objects::Map;
use cel::{Context, Env, IdedExpr, Value};
use ottla_schema::budget::borrow_large_stack;
use ottla_schema::{check_memory, json_memory, parse_value};
use regex::{Regex, RegexBuilder};
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::times;

const MAX_BYTES: usize = 2048;
const MAX_NESTING: u16 = 12;
const MAX_DEPTH: usize = 24;
const MAX_PATTERN_BYTES: usize = 1 << 20;
const VARIABLES: [&str; 6] = ["key", "value", "headers", "partition", "offset", "timestamp"];
const TYPES: [&str; 9] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "uint"];
const MATCHES: &str = "@matches";

static LIBRARY: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib()));

/// The fields that a filter reads of a variable; `None` if it uses the variable as a whole.
pub(super) type Fields = Option<BTreeSet<String>>;

#[derive(Default)]
pub(super) struct Expression {
    tree: IdedExpr,
    variables: BTreeMap<&'static str, Fields>,
    loop_variables: Vec<String>,
    /// The interpreter would compile these again for each record.
    patterns: Vec<Regex>,
}

impl Expression {
    /// The error has the kind `InvalidInput` if the text is at fault.
    pub(super) fn parse(text: &str) -> io::Result<Self> {
        let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        if text.len() > MAX_BYTES {
            return Err(invalid(format!("it is longer than {MAX_BYTES} bytes")));
        }
        // One parser at a time, because `RLIMIT_DATA` counts the whole stack of each thread.
        static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _turn = TURN.lock();
        // The generated parser has large frames: without optimisation, the deepest filter takes
        // a little more than the usual 2 MiB.
        let text = text.to_owned();
        let parsed = borrow_large_stack(move || catch_unwind(|| Self::compile(&text)).ok())
            .ok_or_else(|| io::Error::other("this node cannot start a parser's thread"))?;
        parsed.unwrap_or_else(|| Err("it cannot be parsed".to_owned())).map_err(invalid)
    }

    pub(super) fn tree(&self) -> &IdedExpr {
        &self.tree
    }

    fn compile(text: &str) -> Result<Self, String> {
        let tree = LIBRARY.parser().max_recursion_depth(MAX_NESTING).parse(text);
        let mut tree = tree.map_err(|errors| match errors.errors.first() {
            Some(it) if !it.msg.contains("Recursion limit") => {
                format!("column {}: {}", it.pos.1, it.msg)
            }
            _ => format!("it nests more than {MAX_NESTING} brackets or operators"),
        })?;
        let mut parsed = Self::default();
        parsed.prepare(&mut tree, 0)?;
        Ok(Self { tree, ..parsed })
    }

    /// Checks and rewrites a node, and notes what it reads.
    fn prepare(&mut self, node: &mut IdedExpr, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels"));
        }
        times::resolve(node, crate::now_ms())?;
        let children: Vec<&mut IdedExpr> = match &mut node.expr {
            Expr::Ident(name) => return self.note_use(name, None),
            Expr::Select(select) => match &select.operand.expr {
                Expr::Ident(name) => return self.note_use(name, Some(&select.field)),
                _ => vec![&mut select.operand],
            },
            Expr::Call(call) => {
                if call.func_name == "matches" {
                    self.compile_pattern(call)?;
                }
                call.target.as_deref_mut().into_iter().chain(&mut call.args).collect()
            }
            Expr::Comprehension(it) => {
                check_loop(it)?;
                self.loop_variables.extend([it.iter_var.clone(), it.accu_var.clone()]);
                vec![&mut it.iter_range, &mut it.loop_step]
            }
            Expr::List(list) => list.elements.iter_mut().collect(),
            Expr::Map(map) => map
                .entries
                .iter_mut()
                .flat_map(|entry| match &mut entry.expr {
                    EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
                    EntryExpr::StructField(field) => vec![&mut field.value],
                })
                .collect(),
            Expr::Literal(_) => Vec::new(),
            _ => return Err("messages cannot be constructed".to_owned()),
        };
        children.into_iter().try_for_each(|child| self.prepare(child, depth + 1))
    }

    fn note_use(&mut self, name: &str, field: Option<&String>) -> Result<(), String> {
        let mut known = VARIABLES.into_iter().chain([times::RECORD_TIMES]);
        if let Some(variable) = known.find(|it| *it == name) {
            match (self.variables.entry(variable).or_insert(Some(BTreeSet::new())), field) {
                (Some(fields), Some(field)) => _ = fields.insert(field.clone()),
                (fields, _) => *fields = None,
            }
        } else if !TYPES.contains(&name) && self.loop_variables.iter().all(|it| it != name) {
            return Err(format!("unknown name {name}: use {}", VARIABLES.join(", ")));
        }
        Ok(())
    }

    fn compile_pattern(&mut self, call: &mut CallExpr) -> Result<(), String> {
        let Some(Expr::Literal(LiteralValue::String(text))) = call.args.pop().map(|it| it.expr)
        else {
            return Err("the pattern of matches() must be a quoted string".to_owned());
        };
        let index = Expr::Literal(LiteralValue::UInt((self.patterns.len() as u64).into()));
        let pattern = RegexBuilder::new(text.inner()).size_limit(MAX_PATTERN_BYTES).build();
        self.patterns.push(pattern.map_err(|error| error.to_string())?);
        call.args.extend(call.target.take().map(|it| *it));
        call.args.push(IdedExpr { id: 0, expr: index });
        MATCHES.clone_into(&mut call.func_name);
        Ok(())
    }

    /// The functions for [`Self::test`].
    pub(super) fn context(&self) -> Context<'static, 'static> {
        let (mut context, patterns) =
            (Context::with_env(Arc::clone(&LIBRARY)), self.patterns.clone());
        // The name cannot conflict with a function of the library.
        _ = context.add_function(MATCHES, move |text: Arc<String>, index: u64| {
            patterns.get(index as usize).is_some_and(|it| it.is_match(&text))
        });
        times::add_function(&mut context);
        context
    }

    pub(super) fn test(
        &self,
        context: &Context<'_, '_>,
        deadline: Instant,
        variable: impl Fn(&str, &Fields) -> Value,
    ) -> Result<bool, cel::ExecutionError> {
        let is_late = move || Instant::now() >= deadline;
        let mut scope = context.new_inner_scope();
        scope.set_interrupt(&is_late);
        for (name, fields) in &self.variables {
            scope.add_variable_from_value(*name, variable(name, fields));
        }
        match scope.resolve(&self.tree)? {
            Value::Bool(matches) => Ok(matches),
            _ => Err(cel::ExecutionError::function_error("filter", "the result is not a boolean")),
        }
    }
}

/// Says why an expression failed, without CEL's notation for operators.
pub(super) fn explain(error: &cel::ExecutionError) -> String {
    let cel::ExecutionError::NoSuchOverload(call) = error else { return error.to_string() };
    let operation = call.function().replace(['_', '@'], "");
    match (operation.as_str(), call.argument_types()) {
        ("." | "?.", [parent, ..]) => format!("a value of type {parent} has no fields"),
        (_, types) => format!("'{operation}' cannot be applied to {}", types.join(" and ")),
    }
}

fn check_loop(comprehension: &ComprehensionExpr) -> Result<(), String> {
    if !matches!(comprehension.accu_init.expr, Expr::Literal(_)) {
        return Err("map() and filter() are not supported: use exists() or all()".to_owned());
    }
    if !is_stored(&comprehension.iter_range) {
        return Err("a loop must go over a field of the record, or over constants".to_owned());
    }
    Ok(())
}

/// Whether the node only names a part of the record or lists constants.
fn is_stored(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Ident(_) => true,
        Expr::Select(select) => is_stored(&select.operand),
        Expr::Call(it) => {
            it.func_name == operators::INDEX && it.args.first().is_some_and(is_stored)
        }
        Expr::List(list) => list.elements.iter().all(|it| matches!(it.expr, Expr::Literal(_))),
        _ => false,
    }
}

/// Converts JSON text. Of an object, only `fields` are built, which saves most of a search's time.
pub(super) fn from_json(text: &str, fields: &Fields) -> Option<Value> {
    let mut json = serde_json::Deserializer::from_str(text);
    if let Some(fields) = fields
        && let Ok(object) = json.deserialize_map(Selection(fields))
    {
        return json.end().ok().map(|()| object);
    }
    parse_value(text.as_bytes()).ok().map(convert)
}

/// Reads these fields of an object, and skips the others.
struct Selection<'a>(&'a BTreeSet<String>);

impl<'de> Visitor<'de> for Selection<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut found = Vec::new();
        let mut memory = 0;
        while let Some(name) = object.next_key::<&str>()? {
            match self.0.contains(name) {
                true => {
                    let json: &RawValue = object.next_value()?;
                    memory += json_memory(json.get().as_bytes());
                    check_memory(memory).map_err(serde::de::Error::custom)?;
                    let value =
                        serde_json::from_str(json.get()).map_err(serde::de::Error::custom)?;
                    found.push((name.to_owned(), convert(value)));
                }
                false => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(map(found.into_iter()))
    }
}

fn convert(json: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::Null,
        Json::Bool(it) => Value::Bool(it),
        Json::Number(it) => {
            let integer = it.as_i64().map(Value::Int).or(it.as_u64().map(Value::UInt));
            integer.unwrap_or_else(|| Value::Float(it.as_f64().unwrap_or(f64::NAN)))
        }
        Json::String(it) => it.into(),
        Json::Array(items) => Value::List(Arc::new(items.into_iter().map(convert).collect())),
        Json::Object(fields) => map(fields.into_iter().map(|(name, it)| (name, convert(it)))),
    }
}

pub(super) fn map(entries: impl Iterator<Item = (String, Value)>) -> Value {
    Value::Map(Map { map: Arc::new(entries.map(|(name, it)| (name.into(), it)).collect()) })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn test(filter: &str, json: &str, time: Duration) -> Option<bool> {
        let expression = Expression::parse(filter).unwrap();
        let (context, deadline) = (expression.context(), Instant::now() + time);
        expression.test(&context, deadline, |_, fields| from_json(json, fields).unwrap()).ok()
    }

    #[test]
    fn filters_see_exact_numbers_lists_and_patterns() {
        let json = r#"{"id":9007199254740993,"price":2.5,"items":[{"name":"tea"}]}"#;
        for (filter, expected) in [
            ("value.id == 9007199254740993 && value.price > 2", Some(true)),
            ("value.id == 9007199254740992", Some(false)),
            ("value.items.exists(it, it.name.matches('(?i)^TE'))", Some(true)),
            ("value.items.all(it, matches(it.name, 'x'))", Some(false)),
            ("has(value.id) && !has(value.other)", Some(true)),
            ("value.id > 0 && size(value) == 3", Some(true)),
            ("((((((((value.price > 1))))))))", Some(true)),
            ("value.?other.?id.orValue(0) == 0", Some(true)),
            ("value.?price.?id.hasValue()", None),
            ("value.other == 1", None),
            ("value.id", None),
        ] {
            assert_eq!(test(filter, json, Duration::from_secs(600)), expected, "{filter}");
        }
    }

    #[test]
    fn times_are_written_as_dates() {
        for (filter, json, expected) in [
            ("timestamp >= '2026-12-01'", "1796083200000", Some(true)),
            ("timestamp >= timestamp('2026-12-01')", "1796083199999", Some(false)),
            ("'2026-12-01T01:00:00+01:00' == timestamp", "1796083200000", Some(true)),
            ("timestamp > '2h'", "1000", Some(false)),
            ("value.ms == timestamp('2026-12-01')", r#"{"ms":1796083200000}"#, Some(true)),
            ("timestamp(value.at) < '2026-12-01'", r#"{"at":"2026-12-01T00:30+01"}"#, Some(true)),
            ("timestamp(value.at) < '2026-12-01'", r#"{"at":"soon"}"#, None),
            ("timestamp(value.at) == '2026-12-01'", r#"{"at":1796083200}"#, Some(true)),
            ("timestamp(value.at) == '2026-12-01'", r#"{"at":1796083200000}"#, Some(true)),
            ("timestamp(value.at) == '2026-12-01'", r#"{"at":1796083200000000}"#, Some(true)),
        ] {
            assert_eq!(test(filter, json, Duration::from_secs(600)), expected, "{filter}");
        }
        for filter in ["timestamp > 'December'", "timestamp > 2026-12-10", "timestamp('') > 0"] {
            assert!(Expression::parse(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn a_time_has_the_unit_of_its_schema_and_stays_a_number() {
        let json = r#"{"day":20788,"all":[{"at":86400000000}],"twice":1}"#;
        let stored = [(20_788, 1_796_083_200_000), (86_400_000_000, 86_400_000), (1, 1), (1, 0)];
        let stored = stored.map(|(number, ms)| ottla_schema::StoredTime { number, ms });
        for (filter, expected) in [
            ("timestamp(value.day) == '2026-12-01' && value.day == 20788", Some(true)),
            ("value.all.all(it, timestamp(it.at) == '1970-01-02' && it.at > 1e10)", Some(true)),
            ("timestamp(value.twice) > 0", None),
        ] {
            let expression = Expression::parse(filter).unwrap();
            let deadline = Instant::now() + Duration::from_secs(600);
            let result =
                expression.test(&expression.context(), deadline, |name, fields| match name {
                    times::RECORD_TIMES => times::of_record(stored),
                    _ => from_json(json, fields).unwrap(),
                });
            assert_eq!(result.ok(), expected, "{filter}");
        }
    }

    #[test]
    fn a_type_mismatch_is_explained_in_words() {
        for (filter, expected) in [
            ("value.id == 1", "a value of type string has no fields"),
            ("value.?id.hasValue()", "a value of type string has no fields"),
            ("value > 1", "'>' cannot be applied to string and int"),
        ] {
            let expression = Expression::parse(filter).unwrap();
            let deadline = Instant::now() + Duration::from_secs(600);
            let result = expression.test(&expression.context(), deadline, |_, _| "text".into());
            assert_eq!(explain(&result.unwrap_err()), expected);
        }
    }

    #[test]
    fn the_deepest_filters_run_on_an_ordinary_stack() {
        for (open, close) in [("!(true && ", ")"), ("value.all(a, ", ")"), ("[true && ", "][0]")] {
            let nested = |depth| format!("{}true{}", open.repeat(depth), close.repeat(depth));
            let mut filters = (1..=MAX_NESTING.into()).rev().map(nested);
            let deepest = filters.find(|it| Expression::parse(it).is_ok()).unwrap();
            assert!(test(&deepest, "[1]", Duration::from_secs(600)).is_some(), "{deepest}");
        }
    }

    #[test]
    fn nested_loops_end_at_the_deadline() {
        let filter = "value.all(a, value.all(b, value.all(c, value.all(d, a == d))))";
        assert_eq!(test(filter, &format!("{:?}", [0; 1000]), Duration::from_millis(20)), None);
    }

    #[test]
    fn filters_without_a_bound_are_rejected() {
        let chains = ["(", "[", "1+", "key.", "true?1:", "f(", "{1:", "-(", "key[0]["];
        let chains = chains.map(|it| it.repeat(2000 / it.len()) + "key");
        let others = [
            "value.map(a, a + a) == []",
            "[key + key].all(a, true)",
            "key.matches(value)",
            "price > 1",
        ];
        for filter in chains.iter().map(String::as_str).chain(others) {
            assert!(Expression::parse(filter).is_err(), "{filter}");
        }
    }
}
