//! Tests of fields in both encodings.

use super::{FieldError, Reader, Writer};

type Fields<'a> = Reader<'a>;

#[test]
fn fields_round_trip_in_both_encodings() {
    for (mut out, reader) in [
        (Writer::default(), Fields::new as fn(&'static [u8]) -> Fields<'static>),
        (Writer::classic(), Fields::classic),
    ] {
        out.i64(-5);
        out.string("topic");
        out.nullable_string(None);
        out.bytes(&[9; 200]);
        out.list(&[1, 2, 3], |out, n| out.i16(*n));
        let mut fields = reader(out.into_bytes().leak());
        assert_eq!(fields.i64(), Ok(-5));
        assert_eq!(fields.text(), Ok(Some("topic")));
        assert_eq!(fields.clone().string(), Err(FieldError::UnexpectedNull));
        assert_eq!(fields.text(), Ok(None));
        assert_eq!(fields.count(), Ok(200));
        assert_eq!(fields.take(200), Ok(&[9; 200][..]));
        assert_eq!(fields.list(Reader::i16), Ok(vec![1, 2, 3]));
        assert_eq!(fields.i8(), Err(FieldError::Truncated { needed: 1 }));
    }
}

#[test]
fn varints_end_after_five_bytes() {
    for (number, bytes) in [
        (0, &[0][..]),
        (127, &[0x7f]),
        (128, &[0x80, 1]),
        (u32::MAX, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
    ] {
        let mut out = Writer::default();
        out.varint(number);
        assert_eq!(out.into_bytes(), bytes);
        assert_eq!(Fields::new(bytes).varint(), Ok(number));
    }
    assert_eq!(Fields::new(&[0xff; 6]).varint(), Err(FieldError::BadVarint));
    let overflow = [0xff, 0xff, 0xff, 0xff, 0x1f];
    assert_eq!(Fields::new(&overflow).varint(), Err(FieldError::BadVarint));
    assert_eq!(Fields::new(&[0xff]).varint(), Err(FieldError::Truncated { needed: 1 }));
}

#[test]
fn only_one_negative_length_is_null() {
    assert_eq!(Fields::classic(&[0xff, 0xff]).text(), Ok(None));
    assert_eq!(Fields::classic(&[0xff, 0xfe]).text(), Err(FieldError::BadLength(-2)));
    let length = Fields::classic(&[0xff, 0xff, 0xff, 0xfd]).length();
    assert_eq!(length, Err(FieldError::BadLength(-3)));
}

#[test]
fn a_declared_length_allocates_no_memory() {
    let huge = [0xff, 0xff, 0xff, 0xff, 0x07, 1];
    assert!(matches!(Fields::new(&huge).count(), Err(FieldError::Truncated { .. })));
    let read = Fields::new(&huge).list(Reader::i8);
    assert!(matches!(read, Err(FieldError::Truncated { .. })));
}

#[test]
fn tagged_fields_are_identified_by_tag() {
    let mut seven = Writer::default();
    seven.i32(77);
    let mut out = Writer::default();
    out.tagged(vec![(2, Writer::default()), (7, seven)]);
    let bytes = out.into_bytes();
    let mut found = Vec::new();
    let mut fields = Fields::new(&bytes);
    let read = fields.tagged(|tag, field| {
        found.push((tag, field.remaining()));
        Ok(())
    });
    assert_eq!((read, found, fields.remaining()), (Ok(()), vec![(2, 0), (7, 4)], 0));
    // The classic encoding has no tagged fields.
    assert_eq!(Fields::classic(&bytes).no_tagged(), Ok(()));
}
