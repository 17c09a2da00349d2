//! Round-trip tests for varints of every length.

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn varints_round_trip(value in any::<i64>(), shift in 0u32..64) {
        let value = value >> shift;
        let mut bytes = Vec::new();
        put_signed(&mut bytes, value);
        prop_assert_eq!(bytes.len(), size_signed(value));
        for cut in 0..bytes.len() {
            let mut short = bytes.get(..cut).unwrap();
            prop_assert_eq!(take_i64(&mut short), None);
        }
        bytes.push(0xff);
        let mut rest = &bytes[..];
        prop_assert_eq!(take_i64(&mut rest), Some(value));
        prop_assert_eq!(rest, &[0xff][..]);
        if let Ok(small) = i32::try_from(value) {
            let mut rest = &bytes[..];
            prop_assert_eq!(take_i32(&mut rest), Some(small));
            prop_assert_eq!(rest, &[0xff][..]);
        }
    }

    #[test]
    fn noise_reads_the_same_byte_by_byte(noise in prop::collection::vec(any::<u8>(), 0..12)) {
        let mut rest = &noise[..];
        let fast = take_unsigned(&mut rest).map(|value| (value, rest));
        prop_assert_eq!(fast, split_long(&noise, 5).map(|(raw, rest)| (raw as u32, rest)));
        let mut rest = &noise[..];
        let fast = take_i64(&mut rest).map(|value| (value, rest));
        let signed = |raw: u64| (raw >> 1).cast_signed() ^ -(raw & 1).cast_signed();
        prop_assert_eq!(fast, split_long(&noise, 10).map(|(raw, rest)| (signed(raw), rest)));
    }
}
