//! Reads the changes of a manifest up to the first broken record.

use crate::records::{BLOCK_BYTES, HEADER_BYTES, has_flipped_bit, is_torn, sound_record};

/// How a manifest ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Behind a whole change.
    Sound,
    /// With a change of which sectors are missing. Whole changes may follow, because several changes share one sync.
    Unfinished,
    /// With a record that no power cut explains.
    Damaged { place: u64 },
}

/// Reads a manifest block by block.
#[derive(Default)]
pub(super) struct Scan {
    /// Bytes in front of the next block.
    place: u64,
    /// Where the last whole change ends.
    sound: u64,
    /// The parts of the change that is being read.
    change: Vec<u8>,
    broken: Option<End>,
}

impl Scan {
    /// Takes the next block, and passes on each change that ends in the block. All blocks but the last one are full.
    pub(super) fn block(&mut self, block: &[u8], mut take: impl FnMut(&[u8])) {
        if self.broken.is_some() {
            return;
        }
        let mut at = 0;
        while let Some((part, body)) = sound_record(block, at) {
            if part.is_beginning() {
                self.change.clear();
            }
            self.change.extend_from_slice(body);
            at += HEADER_BYTES + body.len();
            if part.is_end() {
                take(&self.change);
                self.sound = self.place + at as u64;
            }
        }
        // What is left at the end of a full block is too little for a record.
        let is_full = block.len() == BLOCK_BYTES && block.len() - at < HEADER_BYTES;
        if !is_full && at < block.len() {
            let is_unfinished = is_torn(block, at) && !has_flipped_bit(block, at);
            let damaged = End::Damaged { place: self.place + at as u64 };
            self.broken = Some(if is_unfinished { End::Unfinished } else { damaged });
        }
        self.place += block.len() as u64;
    }

    /// Where the last whole change ends, in front of any broken record.
    pub(super) fn sound_bytes(&self) -> u64 {
        self.sound
    }

    pub(super) fn end(&self) -> End {
        self.broken.unwrap_or(if self.sound == self.place { End::Sound } else { End::Unfinished })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::append;

    const CHANGE_BYTES: usize = 3_000;

    /// So many changes, with something done to their bytes. Gives the end, and how many changes were read.
    fn read(count: usize, change: impl Fn(&mut Vec<u8>)) -> (End, usize) {
        let mut manifest = Vec::new();
        let mut ends = vec![0];
        for number in 1..=count {
            append(&mut manifest, &[number as u8; CHANGE_BYTES]);
            ends.push(manifest.len() as u64);
        }
        change(&mut manifest);
        let mut scan = Scan::default();
        let mut taken = 0;
        for block in manifest.chunks(BLOCK_BYTES) {
            scan.block(block, |change| {
                taken += 1;
                assert_eq!(change, [taken as u8; CHANGE_BYTES]);
            });
        }
        assert_eq!(scan.sound_bytes(), ends[taken]);
        (scan.end(), taken)
    }

    #[test]
    fn a_last_change_that_is_not_whole_is_found() {
        for count in [1, 5, 11, 12] {
            assert_eq!(read(count, |_| {}), (End::Sound, count));
            for missing in [1, 1_000, 2_999] {
                let shorter = read(count, |bytes| bytes.truncate(bytes.len() - missing));
                assert_eq!(shorter, (End::Unfinished, count - 1), "{missing} bytes less");
                let zeros = |bytes: &mut Vec<u8>| {
                    let length = bytes.len();
                    bytes[length - missing..].fill(0);
                    bytes.resize(length + 40_000, 0);
                };
                assert_eq!(read(count, zeros), (End::Unfinished, count - 1), "{missing} zeros");
            }
        }
    }

    #[test]
    fn nothing_is_read_behind_a_missing_sector() {
        assert_eq!(read(15, |bytes| bytes[4_096..4_608].fill(0)), (End::Unfinished, 1));
        assert_eq!(read(15, |bytes| bytes[3_007..3_072].fill(0)), (End::Unfinished, 1));
    }

    #[test]
    fn what_no_power_cut_causes_is_damage() {
        let at = |change: u64| (End::Damaged { place: change * 3_007 }, change as usize);
        assert_eq!(read(5, |bytes| bytes[2_000] ^= 1), at(0));
        assert_eq!(read(5, |bytes| bytes[3_007..3_050].fill(0)), at(1));
        assert_eq!(read(5, |bytes| *bytes.last_mut().expect("there are changes") ^= 1), at(4));
        assert_eq!(read(5, |bytes| bytes[4 * 3_007..].fill(0xa5)), at(4));
    }
}
