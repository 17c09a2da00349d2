//! Reads and writes ASN.1 elements (X.690). The reader also accepts BER's indefinite lengths and
//! split strings, which some tools write into PKCS#12 files.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const UTC_TIME: u8 = 0x17;
pub(crate) const GENERALIZED_TIME: u8 = 0x18;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

const CONSTRUCTED: u8 = 0x20;
/// The limit on nested elements that must be walked, which bounds the stack.
const MAX_DEPTH: usize = 24;

/// The tag `[number]` of an element that contains other elements.
pub(crate) const fn explicit(number: u8) -> u8 {
    0xa0 | number
}

/// The tag `[number]` of an element that contains plain bytes.
pub(crate) const fn implicit(number: u8) -> u8 {
    0x80 | number
}

/// One element.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) contents: &'a [u8],
    /// The tag, length and contents.
    pub(crate) whole: &'a [u8],
}

impl<'a> Element<'a> {
    pub(crate) fn children(&self) -> Reader<'a> {
        Reader::new(self.contents)
    }

    /// The bytes of a string, which BER may split into nested parts.
    pub(crate) fn octets(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.append_octets(&mut bytes, MAX_DEPTH).map(|()| bytes)
    }

    fn append_octets(&self, bytes: &mut Vec<u8>, depth: usize) -> Option<()> {
        if self.tag & CONSTRUCTED == 0 {
            bytes.extend_from_slice(self.contents);
            return Some(());
        }
        let depth = depth.checked_sub(1)?;
        self.children().all()?.iter().try_for_each(|part| part.append_octets(bytes, depth))
    }
}

/// Reads consecutive elements. Each method returns `None` for malformed input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next element, whatever its tag.
    pub(crate) fn any(&mut self) -> Option<Element<'a>> {
        self.read(MAX_DEPTH)
    }

    /// The next element if it has this tag. Otherwise nothing is consumed.
    pub(crate) fn take(&mut self, tag: u8) -> Option<Element<'a>> {
        if self.rest.first() == Some(&tag) { self.any() } else { None }
    }

    /// The contents of the next element, which must have this tag.
    pub(crate) fn contents(&mut self, tag: u8) -> Option<&'a [u8]> {
        Some(self.take(tag)?.contents)
    }

    /// The children of the next element, which must have this tag.
    pub(crate) fn enter(&mut self, tag: u8) -> Option<Self> {
        self.contents(tag).map(Self::new)
    }

    /// The next element as a non-negative integer.
    pub(crate) fn number(&mut self) -> Option<u32> {
        let bytes =
            self.contents(INTEGER).filter(|it| it.first().is_some_and(|top| *top < 0x80))?;
        bytes.iter().try_fold(0_u32, |sum, byte| Some(sum.checked_mul(256)? + u32::from(*byte)))
    }

    /// All remaining elements.
    pub(crate) fn all(mut self) -> Option<Vec<Element<'a>>> {
        let mut all = Vec::new();
        while !self.is_empty() {
            all.push(self.any()?);
        }
        Some(all)
    }

    fn read(&mut self, depth: usize) -> Option<Element<'a>> {
        let (&[tag, first], after) = self.rest.split_first_chunk::<2>()?;
        let (contents, rest) = match first {
            0..0x80 => after.split_at_checked(usize::from(first))?,
            0x80 if tag & CONSTRUCTED != 0 => {
                let (mut inner, depth) = (Self::new(after), depth.checked_sub(1)?);
                while !inner.rest.starts_with(&[0, 0]) {
                    inner.read(depth)?;
                }
                (after.get(..after.len() - inner.rest.len())?, inner.rest.get(2..)?)
            }
            0x81..=0x84 => {
                let (length, after) = after.split_at_checked(usize::from(first & 0x7f))?;
                let length = length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte));
                after.split_at_checked(length)?
            }
            _ => return None,
        };
        let whole = self.rest.get(..self.rest.len() - rest.len())?;
        self.rest = rest;
        Some(Element { tag, contents, whole })
    }
}

/// Encodes an element whose contents are `parts`, concatenated.
pub(crate) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let length = (contents.len() as u64).to_be_bytes();
    let length: Vec<u8> = length.into_iter().skip_while(|byte| *byte == 0).collect();
    let header = match *length {
        [] => vec![tag, 0],
        [short @ 0..0x80] => vec![tag, short],
        _ => [&[tag, 0x80 | length.len() as u8][..], &length].concat(),
    };
    [header, contents].concat()
}

/// An object identifier in dotted form; empty if it is malformed.
pub(crate) fn dotted(oid: &[u8]) -> String {
    let (mut arcs, mut arc) = (Vec::new(), 0_u128);
    for byte in oid {
        let Some(shifted) = arc.checked_mul(128) else { return String::new() };
        arc = shifted | u128::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            if arcs.is_empty() {
                // The first number holds two arcs.
                let first = (arc / 40).min(2);
                arcs.push(first.to_string());
                arc -= first * 40;
            }
            arcs.push(std::mem::take(&mut arc).to_string());
        }
    }
    arcs.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indefinite_lengths_and_split_strings_are_read() {
        let ber = [0x24, 0x80, 4, 1, b'a', 0x24, 0x80, 4, 1, b'b', 0, 0, 0, 0, 2, 1, 7];
        let mut reader = Reader::new(&ber);
        assert_eq!(reader.any().unwrap().octets().unwrap(), b"ab");
        assert_eq!(reader.number(), Some(7));
    }

    #[test]
    fn deep_nesting_is_rejected() {
        assert!(Reader::new(&[0x30, 0x80].repeat(100_000)).any().is_none());
    }

    #[test]
    fn lengths_read_back() {
        for length in [0, 127, 128, 255, 256, 70_000] {
            let encoded = encode(OCTET_STRING, &[&vec![7; length]]);
            assert_eq!(Reader::new(&encoded).contents(OCTET_STRING).unwrap().len(), length);
        }
    }
}
