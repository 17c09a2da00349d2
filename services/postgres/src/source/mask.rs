//! Debezium's settings that hide or shorten a column's values.

use ottla_connect::{Problem, Schema, Text, Value};
use ring::digest;

#[derive(Clone)]
pub(super) enum Mask {
    Stars(Text),
    Hash { algorithm: &'static digest::Algorithm, salt: String, is_v2: bool },
    Truncate(usize),
}

impl Mask {
    /// The mask that the name of a setting describes, if it is of this family.
    pub(super) fn of(key: &str) -> Result<Option<Self>, Problem> {
        if !key.starts_with("column.mask.") && !key.starts_with("column.truncate.") {
            return Ok(None);
        }
        let count =
            |prefix| key.strip_prefix(prefix)?.strip_suffix(".chars")?.parse::<usize>().ok();
        let hash = || {
            let (name, salt) = key.strip_prefix("column.mask.hash.")?.split_once(".with.salt.")?;
            let algorithm = match name.trim_start_matches("v2.") {
                "SHA-1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
                "SHA-256" => &digest::SHA256,
                "SHA-384" => &digest::SHA384,
                "SHA-512" => &digest::SHA512,
                _ => return None,
            };
            Some(Self::Hash { algorithm, salt: salt.to_owned(), is_v2: name.starts_with("v2.") })
        };
        let stars = count("column.mask.with.").filter(|it| *it <= 1 << 16);
        let stars = stars.map(|it| Self::Stars("*".repeat(it).into()));
        let mask = stars.or(count("column.truncate.to.").map(Self::Truncate)).or_else(hash);
        let forms = "use column.mask.with.N.chars, column.truncate.to.N.chars or \
                     column.mask.hash[.v2].SHA-256.with.salt.SALT";
        mask.map(Some).ok_or_else(|| Problem::new(key, forms))
    }

    pub(super) fn mark(&self, schema: Schema) -> Schema {
        match self {
            Self::Truncate(length) => schema.with_parameter("truncateLength", &length.to_string()),
            _ => schema.with_parameter("masked", "true"),
        }
    }

    /// Masks a value of a column of `width` characters. What is no string is hidden as null.
    pub(super) fn apply(&self, value: Value, is_string: bool, width: usize) -> Value {
        match (self, value) {
            (Self::Truncate(length), Value::String(text)) => {
                text.chars().take(*length).collect::<String>().into()
            }
            (Self::Truncate(length), Value::Bytes(bytes)) => {
                bytes.slice(..bytes.len().min(*length)).into()
            }
            (Self::Truncate(_), Value::Array(items)) => {
                Value::Array(items.into_iter().map(|it| self.apply(it, is_string, width)).collect())
            }
            (Self::Truncate(_), value) => value,
            (Self::Stars(stars), _) if is_string => stars.clone().into(),
            (Self::Hash { algorithm, salt, is_v2 }, Value::String(text)) => {
                let input = if *is_v2 { text.as_bytes().to_vec() } else { java_serialized(&text) };
                let hash = digest::digest(algorithm, &[salt.as_bytes(), &input].concat());
                let digits = hash.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
                digits
                    .filter_map(|it| char::from_digit(it.into(), 16))
                    .take(width)
                    .collect::<String>()
                    .into()
            }
            _ => Value::Null,
        }
    }
}

/// A string as Java's `ObjectOutputStream` writes it, which the first version of the hash covers.
fn java_serialized(text: &str) -> Vec<u8> {
    let mut body = Vec::new();
    for unit in text.encode_utf16() {
        let tail = |shift: u16| 0x80 | (unit >> shift & 0x3f) as u8;
        match unit {
            0..0x80 => body.push(unit as u8),
            0x80..0x800 => body.extend([0xc0 | (unit >> 6) as u8, tail(0)]),
            _ => body.extend([0xe0 | (unit >> 12) as u8, tail(6), tail(0)]),
        }
    }
    match u16::try_from(body.len()) {
        Ok(length) => [&b"\xac\xed\0\x05\x74"[..], &length.to_be_bytes(), &body].concat(),
        Err(_) => [&b"\xac\xed\0\x05\x7c"[..], &(body.len() as u64).to_be_bytes(), &body].concat(),
    }
}
