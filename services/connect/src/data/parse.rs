//! Reads JSON into values. Unlike a serde visitor, this keeps every digit of a number, shares the
//! strings with the input, and matches the keys of a struct without decoding them.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::BigDecimal;

use super::{Field, Schema, Text, Type, Value, View};

const MAX_DEPTH: usize = 128;

type Parsed<T> = Result<T, String>;

/// Parses a whole document.
pub(crate) fn value(text: &Text, schema: Option<&Schema>) -> Parsed<Value> {
    Parser { text, rest: text.as_bytes(), depth: 0, is_exact: false }.document(schema)
}

/// Like [`value`], but `None` if `schema` lacks one of the fields or would round a number.
pub(crate) fn exact_value(text: &Text, schema: &Schema) -> Parsed<Option<Value>> {
    let mut parser = Parser { text, rest: text.as_bytes(), depth: 0, is_exact: true };
    parser.document(Some(schema)).map(|it| parser.is_exact.then_some(it))
}

/// Whether `number` is printed with the value of the `digits` that it was parsed from.
fn keeps_digits(digits: &str, number: f64) -> bool {
    /// Comparing longer numbers takes quadratic time.
    const MAX_COMPARED_BYTES: usize = 400;
    if digits.len() <= f64::DIGITS as usize && number.is_normal() {
        return true;
    }
    let (printed, exact) = (number.to_string(), |it: &str| it.parse::<BigDecimal>().ok());
    printed == digits
        || digits.len() <= MAX_COMPARED_BYTES
            && number.is_finite()
            && exact(digits) == exact(&printed)
}

/// Gives a value without a schema the types of `schema`.
pub(crate) fn conform(plain: View<'_>, schema: &Schema) -> Parsed<Value> {
    let mut text = Vec::new();
    plain.write_json(&mut text);
    value(&Text::lossy(text.into()), Some(schema))
}

/// Reads a schema in the form of the JSON converter.
pub(crate) fn schema(json: View<'_>) -> Parsed<Schema> {
    let part = |name| json.field(name).ok_or_else(|| format!("the schema lacks \"{name}\""));
    let field = |json: &Value| {
        let json = View::new(None, json);
        let name = json.field("field").and_then(|it| it.value.as_str());
        Ok(Field::new(name.ok_or("a field of the schema has no name")?, schema(json)?))
    };
    let mut built = Schema::new(match part("type")?.value.as_str().unwrap_or_default() {
        "array" => Type::Array(schema(part("items")?)?),
        "map" => Type::Map(schema(part("keys")?)?, schema(part("values")?)?),
        "struct" => match part("fields")?.value {
            Value::Array(all) => Type::Struct(all.iter().map(field).collect::<Parsed<_>>()?),
            _ => return Err("the fields of the schema are not an array".to_owned()),
        },
        name => Type::primitive(name).ok_or_else(|| format!("unknown schema type {name:?}"))?,
    });
    for (name, part) in json.fields() {
        built = match (name, part.value) {
            ("optional", Value::Bool(it)) => built.with_optional(*it),
            ("name", Value::String(it)) => built.named(it),
            ("doc", Value::String(it)) => built.with_doc(it),
            ("version", Value::Int(it)) => built.with_version(i32::try_from(*it).unwrap_or(0)),
            ("parameters", _) => part.fields().fold(built, |built, (key, it)| {
                built.with_parameter(key, it.value.as_str().unwrap_or_default())
            }),
            _ => built,
        };
    }
    let default = json.field("default").map(|it| conform(it, &built)).transpose()?;
    Ok(built.with_default(default.into()))
}

struct Parser<'a> {
    text: &'a Text,
    rest: &'a [u8],
    depth: usize,
    /// Whether the caller asks if anything is dropped or rounded, and nothing has been so far.
    is_exact: bool,
}

impl<'a> Parser<'a> {
    fn document(&mut self, schema: Option<&Schema>) -> Parsed<Value> {
        let value = self.value(schema)?;
        if self.peek().is_some() { Err(self.expected("the end")) } else { Ok(value) }
    }

    fn position(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    #[cold]
    fn expected(&self, what: &str) -> String {
        format!("expected {what} at byte {}", self.position())
    }

    /// Skips white space and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    #[inline]
    fn eat(&mut self, token: &[u8]) -> bool {
        self.rest.strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }

    #[inline]
    fn eat_byte(&mut self, byte: u8) -> bool {
        self.peek() == Some(byte) && self.eat(&[byte])
    }

    fn require(&mut self, byte: u8) -> Parsed<()> {
        if self.eat_byte(byte) {
            Ok(())
        } else {
            Err(self.expected(&format!("'{}'", byte as char)))
        }
    }

    /// The input that was consumed since `start`.
    fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.position()).unwrap_or_default()
    }

    fn value(&mut self, schema: Option<&Schema>) -> Parsed<Value> {
        let schema = schema.filter(|it| it.is_typed());
        let kind = schema.map(Schema::kind);
        Ok(match (self.peek().unwrap_or(0), kind) {
            (b'n', _) if self.eat(b"null") => Value::Null,
            (b't', None | Some(Type::Bool)) if self.eat(b"true") => Value::Bool(true),
            (b'f', None | Some(Type::Bool)) if self.eat(b"false") => Value::Bool(false),
            (b'"', None | Some(Type::String)) => Value::String(self.string()?),
            (b'"', Some(Type::Bytes)) => {
                let bytes = BASE64_STANDARD.decode(&*self.string()?);
                Value::Bytes(bytes.map_err(|_| self.expected("base64"))?.into())
            }
            (b'"', Some(Type::Float32 | Type::Float64)) => {
                Value::Float(self.string()?.parse().map_err(|_| self.expected("a number"))?)
            }
            (b'-' | b'0'..=b'9', _) => {
                let number = self.number(schema);
                number.ok_or_else(|| self.expected(kind.map_or("a number", Type::name)))?
            }
            (b'[', None) => Value::Array(self.collect(*b"[]", |it| it.value(None))?),
            (b'[', Some(Type::Array(item))) => {
                Value::Array(self.collect(*b"[]", |it| it.value(Some(item)))?)
            }
            (b'[', Some(Type::Map(keys, values))) => Value::Map(self.collect(*b"[]", |it| {
                let key = it.require(b'[').and_then(|()| it.value(Some(keys)))?;
                let value = it.require(b',').and_then(|()| it.value(Some(values)))?;
                it.require(b']').map(|()| (key, value))
            })?),
            (b'{', None) => self.object(None)?,
            (b'{', Some(Type::Map(_, values))) => self.object(Some(values))?,
            (b'{', Some(Type::Struct(fields))) => {
                self.structure(fields, schema.map_or(&[], Schema::json_keys))?
            }
            _ => return Err(self.expected(kind.map_or("a JSON value", Type::name))),
        })
    }

    fn each(
        &mut self,
        [open, close]: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Parsed<()>,
    ) -> Parsed<()> {
        if self.depth == MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} levels of nesting"));
        }
        self.require(open)?;
        self.depth += 1;
        let mut has_more = self.peek() != Some(close);
        while has_more {
            item(self)?;
            has_more = self.eat_byte(b',');
        }
        self.depth -= 1;
        self.require(close)
    }

    fn collect<T>(
        &mut self,
        brackets: [u8; 2],
        mut item: impl FnMut(&mut Self) -> Parsed<T>,
    ) -> Parsed<Vec<T>> {
        let mut items = Vec::with_capacity(if self.depth < 2 { 8 } else { 0 });
        self.each(brackets, |parser| item(parser).map(|it| items.push(it)))?;
        Ok(items)
    }

    fn key(&mut self) -> Parsed<Text> {
        let key = self.string()?;
        self.require(b':').map(|()| key)
    }

    fn object(&mut self, values: Option<&Schema>) -> Parsed<Value> {
        self.collect(*b"{}", |it| Ok((it.key()?.into(), it.value(values)?))).map(Value::Map)
    }

    fn structure(&mut self, fields: &[Field], keys: &[Vec<u8>]) -> Parsed<Value> {
        let mut values = Vec::with_capacity(fields.len());
        let fill = |values: &mut Vec<Value>| {
            let missing = fields.iter().skip(values.len());
            values.extend(missing.map(|it| Value::from(it.schema.default_value().cloned())));
        };
        self.each(*b"{}", |parser| {
            let mut index = values.len();
            if !keys.get(index).is_some_and(|key| parser.eat(key)) {
                fill(&mut values);
                let key = parser.key()?;
                index = fields.iter().position(|it| it.name == key).unwrap_or(usize::MAX);
            }
            let Some(Field { name, schema }) = fields.get(index) else {
                parser.is_exact = false;
                return parser.value(None).map(drop);
            };
            let value = parser.value(Some(schema)).map_err(|it| format!("field {name}: {it}"))?;
            match values.get_mut(index) {
                Some(slot) => *slot = value,
                None => values.push(value),
            }
            Ok(())
        })?;
        fill(&mut values);
        Ok(Value::Struct(values))
    }

    fn string(&mut self) -> Parsed<Text> {
        self.require(b'"')?;
        let (start, mut has_escapes) = (self.position(), false);
        loop {
            let end = memchr::memchr2(b'"', b'\\', self.rest);
            match end.and_then(|end| self.rest.get(end..)) {
                Some([b'\\', _, rest @ ..]) => (self.rest, has_escapes) = (rest, true),
                Some(rest @ [b'"', ..]) => break self.rest = rest,
                _ => return Err(self.expected("the end of a string")),
            }
        }
        let inside = self.since(start);
        self.eat(b"\"");
        if !has_escapes {
            return Ok(self.text.slice_ref(inside));
        }
        let decoded = serde_json::from_str::<String>(self.since(start - 1));
        decoded.map(Text::from).map_err(|_| self.expected("valid escapes"))
    }

    fn digits(&mut self) -> Option<()> {
        let before = self.rest.len();
        while let [b'0'..=b'9', rest @ ..] = self.rest {
            self.rest = rest;
        }
        (self.rest.len() < before).then_some(())
    }

    fn number(&mut self, schema: Option<&Schema>) -> Option<Value> {
        let start = self.position();
        self.eat(b"-");
        if !self.eat(b"0") {
            self.digits()?;
        }
        if self.eat(b".") {
            self.digits()?;
        }
        if self.eat(b"e") || self.eat(b"E") {
            _ = self.eat(b"+") || self.eat(b"-");
            self.digits()?;
        }
        let digits = self.since(start);
        let Some(schema) = schema else {
            let exact = |_| Value::Number(self.text.slice_ref(digits));
            return Some(digits.parse().map_or_else(exact, Value::Int));
        };
        Some(match schema.kind() {
            Type::Int8 => Value::Int(digits.parse::<i8>().ok()?.into()),
            Type::Int16 => Value::Int(digits.parse::<i16>().ok()?.into()),
            Type::Int32 => Value::Int(digits.parse::<i32>().ok()?.into()),
            Type::Int64 => Value::Int(digits.parse().ok()?),
            Type::Float32 | Type::Float64 => {
                let number = digits.parse().ok()?;
                self.is_exact = self.is_exact && keeps_digits(digits, number);
                Value::Float(number)
            }
            _ => {
                let (scale, number) = (schema.decimal_scale()?, digits.parse::<BigDecimal>().ok()?);
                // Rescaling 1e999999999 would exhaust the memory.
                i16::try_from(number.fractional_digit_count()).ok()?;
                self.is_exact = self.is_exact && number.with_scale(scale) == number;
                Value::decimal(&number, scale)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reprint(text: &str) -> Parsed<String> {
        let mut out = Vec::new();
        View::new(None, &value(&text.into(), None)?).write_json(&mut out);
        Ok(String::from_utf8(out).unwrap())
    }

    #[test]
    fn numbers_keep_their_digits_and_nesting_is_bounded() {
        let text = r#"{"z":0.10000000000000000000001,"a":[18446744073709551616,1.50,-1e400]}"#;
        assert_eq!(reprint(text).unwrap(), text);
        assert!(reprint(&"[".repeat(100_000)).unwrap_err().contains("nesting"));
        assert!(value(&"1e999999999".into(), Some(&Schema::decimal(2))).is_err());
    }

    #[test]
    fn damaged_documents_are_judged_as_by_serde() {
        let whole = r#"{"é\n": [1, -2.5e1, true, null, {}], "b": {"c": "\ud83d\ude00\\", "": []}}"#;
        let (whole, mut random) = (Vec::from_iter(whole.chars()), fastrand::Rng::with_seed(1));
        for _ in 0..5000 {
            let mut chars = whole.clone();
            let at = random.usize(..chars.len());
            let end = (at + random.usize(..3)).min(chars.len());
            chars.splice(at..end, random.choice(&whole).copied());
            let text = String::from_iter(chars);
            let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
            assert_eq!(reprint(&text).ok().map(|it| read(&it).unwrap()), read(&text), "{text}");
        }
    }
}
