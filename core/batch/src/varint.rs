//! Kafka's zig-zag varints, as used in records.

/// The maximum encoded size of a 32-bit varint.
pub(crate) const VARINT_BYTES_MAX: usize = 5;
/// The maximum encoded size of a 64-bit varint.
pub(crate) const VARLONG_BYTES_MAX: usize = 10;

/// Decodes a zig-zag encoded value into a signed integer.
pub(crate) const fn unzigzag(raw: u64) -> i64 {
    ((raw >> 1) as i64) ^ -((raw & 1) as i64)
}

/// Appends `value` as a zig-zag varint. For 32-bit values the bytes equal those of Kafka's `writeVarint`.
pub(crate) fn put(out: &mut Vec<u8>, value: i64) {
    let mut raw = ((value << 1) ^ (value >> 63)) as u64;
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

/// Returns the number of bytes that [`put`] writes for `value`.
pub const fn size(value: i64) -> usize {
    let raw = ((value << 1) ^ (value >> 63)) as u64;
    let bits = 64 - (raw | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_positive_and_negative_values_take_one_byte() {
        for (value, bytes) in [
            (0, &[0][..]),
            (-1, &[1]),
            (1, &[2]),
            (63, &[0x7e]),
            (-64, &[0x7f]),
            (64, &[0x80, 0x01]),
            (i64::from(i32::MAX), &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
            (i64::from(i32::MIN), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            let mut out = Vec::new();
            put(&mut out, value);
            assert_eq!(out, bytes, "{value}");
            assert_eq!(size(value), bytes.len(), "{value}");
        }
        assert_eq!(size(i64::MIN), VARLONG_BYTES_MAX);
    }
}
