//! Reads the access method from a relation's init fork, and prepares the pages of a GiST index for a new
//! timeline. The layouts are those of `bufpage.h` and `gist.h`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PAGE: usize = 8_192;
/// How many pages are rewritten at once.
const BATCH: usize = 128;

/// The built-in kinds of relation, by what keeping them takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// A table, or its TOAST table.
    Heap,
    Sequence,
    /// B-tree, hash, GIN, SP-GiST and BRIN.
    PlainIndex,
    /// Its pages are ordered by a counter, which recovery resets.
    Gist,
}

fn u16_at(page: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([page[at], page[at + 1]])
}

fn u32_at(page: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes([page[at], page[at + 1], page[at + 2], page[at + 3]])
}

/// `None` for an access method that is not built in, or another page size.
pub(crate) fn method(init_fork: &[u8]) -> Option<Method> {
    if init_fork.is_empty() {
        return Some(Method::Heap);
    }
    let page =
        init_fork.get(..PAGE).filter(|page| usize::from(u16_at(page, 18) & 0xFF00) == PAGE)?;
    let special = PAGE.checked_sub(u16_at(page, 16).into())?;
    match (special, u16_at(page, PAGE - 2)) {
        (16, 0xFF81) => Some(Method::Gist),
        // The identifiers of hash, SP-GiST and BRIN, and GIN's flag for its metapage.
        (16, 0xFF80) | (8, 0xFF82 | 0xF091 | 0x0008) => Some(Method::PlainIndex),
        (16, 0) if u32_at(page, 24) == 0x0005_3162 => Some(Method::PlainIndex),
        (8, 0) if u32_at(page, PAGE - 8) == 0x1717 => Some(Method::Sequence),
        _ => None,
    }
}

/// The checksum that `pg_checksum_page` computes: 32 interleaved FNV-1a hashes.
fn checksum(page: &[u8], block: u32) -> u16 {
    let mut sums: [u32; 32] = [
        0x5B1F36E9, 0xB8525960, 0x02AB50AA, 0x1DE66D2A, 0x79FF467A, 0x9BB9F8A3, 0x217E7CD2,
        0x83E13D2C, 0xF8D4474F, 0xE39EB970, 0x42C6AE16, 0x993216FA, 0x7B093B5D, 0x98DAFF3C,
        0xF718902A, 0x0B1C9CDB, 0xE58F764B, 0x187636BC, 0x5D7B3BB1, 0xE73DE7DE, 0x92BEC979,
        0xCCA6C0B2, 0x304A0979, 0x85AA43D4, 0x783125BB, 0x6CA8EAA2, 0xE407EAC6, 0x4B5CFC3E,
        0x9FBF8C76, 0x15CA20BE, 0xF2CA9FD3, 0x959BD756,
    ];
    // The checksum's own field counts as zero, and two rounds of zeros follow the page.
    let mut input = [0; PAGE + 256];
    input[..PAGE].copy_from_slice(page);
    input[8..10].fill(0);
    for row in input.as_chunks::<128>().0 {
        for (sum, word) in sums.iter_mut().zip(row.as_chunks::<4>().0) {
            let mixed = *sum ^ u32::from_ne_bytes(*word);
            *sum = mixed.wrapping_mul(16_777_619) ^ (mixed >> 17);
        }
    }
    (sums.into_iter().fold(block, |all, sum| all ^ sum) % 65_535 + 1) as u16
}

/// Gives every page of one segment the counters of a newly built index: LSN 1, and no split since.
/// Returns the number of its pages. Repeating this changes nothing.
pub(crate) fn reset_gist(segment: &Path, first_block: u32, has_checksums: bool) -> io::Result<u32> {
    let file = File::options().read(true).write(true).open(segment)?;
    let length = file.metadata()?.len();
    let mut batch = vec![0; BATCH * PAGE];
    let mut block = first_block;
    for start in (0..length).step_by(batch.len()) {
        let pages = &mut batch[..(length - start).min((BATCH * PAGE) as u64) as usize];
        file.read_exact_at(pages, start)?;
        for page in pages.as_chunks_mut::<PAGE>().0 {
            // A page that was allocated but never used is all zeros.
            if u16_at(page, 14) != 0 {
                let is_sound = !has_checksums || u16_at(page, 8) == checksum(page, block);
                if !is_sound || method(page) != Some(Method::Gist) {
                    let why = format!("block {block} of {} is damaged", segment.display());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, why));
                }
                page[..4].fill(0);
                page[4..8].copy_from_slice(&1_u32.to_ne_bytes());
                page[PAGE - 16..PAGE - 8].fill(0);
                if has_checksums {
                    let sum = checksum(page, block);
                    page[8..10].copy_from_slice(&sum.to_ne_bytes());
                }
            }
            block += 1;
        }
        file.write_all_at(pages, start)?;
    }
    file.sync_all()?;
    Ok(block - first_block)
}
