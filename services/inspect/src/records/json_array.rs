//! Reads the items of a JSON array of any size, one at a time.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read};

use ottla_schema::compact_json;
use serde::Deserializer;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::error::{Error, Result, invalid};
use super::import::too_long;
use super::text::BUFFER_BYTES;

/// Passes each item to `each`, without the white space between its tokens.
pub(super) fn read_items(
    text: &mut dyn Read,
    max_bytes: usize,
    each: &mut dyn FnMut(&str) -> Result<()>,
) -> Result<()> {
    let item_bytes = Cell::new(0);
    let text = Limited { text, item_bytes: &item_bytes, max_bytes };
    let text = BufReader::with_capacity(BUFFER_BYTES, text);
    let mut parser = serde_json::Deserializer::from_reader(text);
    let mut items = Items { each, item_bytes: &item_bytes, failure: None };
    let parsed = parser.deserialize_seq(&mut items).and_then(|()| parser.end());
    parsed.map_err(|error| items.failure.unwrap_or_else(|| invalid(format!("{error:.300}"))))
}

struct Items<'a> {
    each: &'a mut dyn FnMut(&str) -> Result<()>,
    item_bytes: &'a Cell<usize>,
    /// The error of `each`, whose code the parser's error would lose.
    failure: Option<Error>,
}

impl<'de> Visitor<'de> for &mut Items<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        let mut number = 0_u64;
        while let Some(item) = array.next_element::<Box<RawValue>>()? {
            number += 1;
            self.item_bytes.set(0);
            if let Err(error) = (self.each)(&compact_json(item.get())) {
                self.failure = Some(error.at(format_args!("item {number}")));
                return Err(A::Error::custom("the item is refused"));
            }
        }
        Ok(())
    }
}

/// Fails once too much has been read for one item.
struct Limited<'a> {
    text: &'a mut dyn Read,
    item_bytes: &'a Cell<usize>,
    max_bytes: usize,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.item_bytes.get() > self.max_bytes {
            return Err(io::Error::other(too_long("an item", self.max_bytes)));
        }
        let length = self.text.read(buffer)?;
        self.item_bytes.set(self.item_bytes.get() + length);
        Ok(length)
    }
}
