//! Zig-zag varints: encoding, decoding and encoded sizes (`ByteUtils`).

/// Returns the size of the VARINT that encodes a length of `n` (`ByteUtils.sizeOfVarint`).
#[inline]
pub const fn varint_bytes(n: u32) -> u64 {
    let zig_zag_bits = 33u32.saturating_sub((n | 1).leading_zeros());
    // Each byte holds seven bits: ceil(bits / 7) for 2..=33 bits.
    (zig_zag_bits.saturating_add(6) / 7) as u64
}

/// Appends a VARINT in its shortest encoding (`ByteUtils.writeVarint`).
pub fn put_varint(out: &mut Vec<u8>, value: i32) {
    let mut rest = value.wrapping_shl(1).cast_unsigned() ^ value.wrapping_shr(31).cast_unsigned();
    while rest > 0x7f {
        out.push((rest & 0x7f) as u8 | 0x80);
        rest = rest.wrapping_shr(7);
    }
    out.push(rest as u8);
}

/// Returns the size of the VARLONG that encodes `n` (`ByteUtils.sizeOfVarlong`).
pub(super) const fn varlong_bytes(n: i64) -> u64 {
    let zig_zag = (n.wrapping_shl(1) ^ n.wrapping_shr(63)) as u64;
    let bits = 64u32.saturating_sub((zig_zag | 1).leading_zeros());
    (bits.saturating_add(6) / 7) as u64
}

/// Decodes a 64-bit zig-zag value.
#[inline]
pub(super) const fn zig_zag_decode_long(raw: u64) -> i64 {
    (raw.wrapping_shr(1) as i64) ^ (raw & 1).wrapping_neg() as i64
}

/// Decodes a 32-bit zig-zag value.
#[inline]
pub(super) const fn zig_zag_decode(raw: u32) -> i32 {
    (raw.wrapping_shr(1) as i32) ^ (raw & 1).wrapping_neg() as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_takes_a_byte_for_each_seven_bits_of_its_zig_zag_form() {
        for (n, bytes) in [
            (0, 1),
            (1, 1),
            (63, 1),
            (64, 2),
            (8_191, 2),
            (8_192, 3),
            (1_048_575, 3),
            (1_048_576, 4),
            (134_217_727, 4),
            (134_217_728, 5),
            (i32::MAX.unsigned_abs(), 5),
        ] {
            assert_eq!(varint_bytes(n), bytes, "{n}");
        }
    }

    #[test]
    fn varints_round_trip_and_have_the_predicted_length() {
        for n in [
            0,
            -1,
            1,
            63,
            64,
            -64,
            -65,
            8_191,
            8_192,
            1_048_576,
            i32::MAX,
            i32::MIN,
        ] {
            let mut out = Vec::new();
            put_varint(&mut out, n);
            if let Ok(n) = u32::try_from(n) {
                assert_eq!(out.len() as u64, varint_bytes(n), "{n}");
            }
            assert_eq!(crate::wire::Reader::new(&out).varint("n"), Ok(n));
        }
    }

    #[test]
    fn a_varlong_takes_a_byte_for_each_seven_bits_of_its_zig_zag_form() {
        for (n, bytes) in [
            (0, 1),
            (-1, 1),
            (63, 1),
            (-64, 1),
            (64, 2),
            (-65, 2),
            (1 << 40, 6),
            (i64::MAX, 10),
            (i64::MIN, 10),
        ] {
            assert_eq!(varlong_bytes(n), bytes, "{n}");
        }
    }
}
