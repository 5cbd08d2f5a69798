//! Sample WAL, for the tests of this crate and of the adapter.

pub const SIZE: usize = 1 << 20;

/// Builds segment 2 with consecutive records of these lengths. Returns it and each record's
/// end.
pub fn log(lengths: &[usize]) -> (Vec<u8>, Vec<u64>) {
    let (mut bytes, mut ends) = (vec![0_u8; SIZE], vec![]);
    let base = 2 * SIZE;
    let header = |bytes: &mut Vec<u8>, at: usize, remains: usize| {
        bytes[at + 2..at + 4].copy_from_slice(&u16::from(remains > 0).to_ne_bytes());
        bytes[at + 8..at + 16].copy_from_slice(&((base + at) as u64).to_ne_bytes());
        bytes[at + 16..at + 20].copy_from_slice(&(remains as u32).to_ne_bytes());
        bytes[at + 36..at + 40].copy_from_slice(&8_192_u32.to_ne_bytes());
        at + if at == 0 { 40 } else { 24 }
    };
    let mut at = header(&mut bytes, 0, 0);
    for length in lengths {
        if at.is_multiple_of(8_192) {
            at = header(&mut bytes, at, 0);
        }
        let mut record = vec![1_u8; *length];
        record[..4].copy_from_slice(&(*length as u32).to_ne_bytes());
        let mut rest = &record[..];
        while !rest.is_empty() {
            let space = (8_192 - at % 8_192).min(rest.len());
            bytes[at..at + space].copy_from_slice(&rest[..space]);
            (at, rest) = (at + space, &rest[space..]);
            if at.is_multiple_of(8_192) && !rest.is_empty() {
                at = header(&mut bytes, at, rest.len());
            }
        }
        at = at.next_multiple_of(8);
        ends.push((base + at) as u64);
    }
    (bytes, ends)
}
