//! Reads a log from its beginning and finds where it ends. The folder's [`mod`](super) gives the reasons.

use super::mark::Mark;
use crate::records::{BLOCK_BYTES, HEADER_BYTES, Part, has_flipped_bit, next_beginning, sound_record};

/// What a write begins with: `sequence: u64 | count: u32`, little-endian, then its operations, each of which takes the
/// next sequence number.
pub(super) const BATCH_HEADER_BYTES: usize = 12;
/// The bytes of a write that are looked at.
const HEAD_BYTES: usize = BATCH_HEADER_BYTES + Mark::BYTES;
/// A clean-up by a build that wrote no marks is made of these alone: tag, lengths and keys of a range of entries.
const RANGE_DELETION_BYTES: u64 = 38;
/// No write has a larger sequence number or more operations; what looks like one is data.
const MAX_SEQUENCE: u64 = (1 << 56) - 1;
const MAX_COUNT: u64 = (1 << 24) - 1;

/// How a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Behind a whole write.
    Sound,
    /// With a write that no sync covered and that is not whole. It begins here, and nothing behind it was synced.
    Unfinished { place: u64 },
    /// A synced write is broken.
    Damaged { place: u64, what: &'static str },
}

/// Reads the files of a log block by block. Places are counted through all of its files.
#[derive(Default)]
pub(super) struct Scan {
    /// Bytes in front of the next block.
    place: u64,
    /// Bytes up to the last one that is not zero.
    data_end: u64,
    /// Where the file begins that is read.
    file: u64,
    /// The write whose parts come just now.
    open: Option<OpenWrite>,
    /// The last whole write in front of the gap.
    last: Option<Write>,
    gap: Option<Gap>,
    damage: Option<End>,
    /// Up to which sequence number, included, the tables and the writes so far leave nothing out.
    complete_to: u64,
    /// The first write that does not follow `complete_to`.
    jump: Option<u64>,
}

impl Scan {
    /// Begins with a log whose writes up to a sequence number are in tables.
    pub(super) fn behind(in_tables: u64) -> Self {
        Self { complete_to: in_tables, ..Self::default() }
    }

    /// How many bytes were read.
    pub(super) fn place(&self) -> u64 {
        self.place
    }

    /// The place behind which the log has only zeros.
    pub(super) fn data_end(&self) -> u64 {
        self.data_end
    }

    /// Up to which sequence number, included, nothing is missing.
    pub(super) fn complete_to(&self) -> u64 {
        self.complete_to
    }

    /// Takes the next block of a file. All but a file's last one are full.
    pub(super) fn block(&mut self, block: &[u8]) {
        let mut at = 0;
        while at < block.len() {
            let has_space = block.len() - at >= HEADER_BYTES;
            if let Some((part, body)) = sound_record(block, at) {
                self.part(self.place + at as u64, part, body);
                at += HEADER_BYTES + body.len();
            } else if has_space || block.len() < BLOCK_BYTES {
                self.break_off(block, at);
                at = next_beginning(block, at + 1, is_likely).unwrap_or(block.len());
            } else {
                break;
            }
        }
        if let Some(last) = block.iter().rposition(|byte| *byte != 0) {
            self.data_end = self.place + last as u64 + 1;
        }
        self.place += block.len() as u64;
    }

    /// Ends a file. No write goes on in the next one.
    pub(super) fn end_file(&mut self) {
        if let Some(open) = self.open.take() {
            self.begin_gap(open.place);
        }
        self.file = self.place;
    }

    pub(super) fn end(&self) -> End {
        let unfinished = self.gap.as_ref().map(|gap| End::Unfinished { place: gap.place });
        self.damage.or(unfinished).unwrap_or(End::Sound)
    }

    fn part(&mut self, place: u64, part: Part, body: &[u8]) {
        if part.is_beginning() {
            self.open = Some(OpenWrite { place, bytes: 0, head: Vec::with_capacity(HEAD_BYTES) });
        }
        // Behind a gap comes what is left of the write in which it lies.
        let Some(open) = &mut self.open else { return };
        open.bytes += body.len() as u64;
        open.head.extend_from_slice(&body[..body.len().min(HEAD_BYTES - open.head.len())]);
        let ended = self.open.take_if(|_| part.is_end());
        if let Some(write) = ended.and_then(OpenWrite::whole) {
            self.write(write);
        }
    }

    fn write(&mut self, write: Write) {
        // Zeros at a file's end are no gap when the next file goes on with the next sequence number.
        self.gap.take_if(|gap| gap.place < self.file && gap.first == Some(write.sequence));
        let Some(gap) = &mut self.gap else {
            self.follow(write);
            self.last = Some(write);
            return;
        };
        if gap.was_synced_before(&write) {
            let what = "a write is broken, and a later one knows that it was on disk";
            self.damage.get_or_insert(End::Damaged { place: gap.place, what });
        }
    }

    /// Checks that no synced write is missing in front of a sound write. A power cut may take the unsynced end of one
    /// file, and leave writes in the next file.
    fn follow(&mut self, write: Write) {
        if self.jump.is_none() && write.sequence <= self.complete_to.saturating_add(1) {
            self.complete_to = self.complete_to.max(write.end.saturating_sub(1));
            return;
        }
        let place = *self.jump.get_or_insert(write.place);
        // Without marks only the log's beginning can be judged: a whole file is missing there.
        if write.mark.map_or(self.last.is_none(), |mark| mark.synced > self.complete_to) {
            let what = "synced writes before this one are in no table and in no file of the log: \
                        the manifest has lost changes, or a file was deleted";
            self.damage.get_or_insert(End::Damaged { place, what });
        }
    }

    /// What stands at a place of a block is no sound record.
    fn break_off(&mut self, block: &[u8], at: usize) {
        let place = self.place + at as u64;
        let begins = self.open.take().map_or(place, |open| open.place);
        // Behind a gap a value may look like a record. But the zeros at one file's end hide no file's first write.
        if (self.gap.is_none() || begins == self.file) && has_flipped_bit(block, at) {
            self.damage.get_or_insert(End::Damaged { place, what: "a bit of a record has changed" });
        }
        self.begin_gap(begins);
    }

    fn begin_gap(&mut self, place: u64) {
        let last = self.last;
        self.gap.get_or_insert_with(|| Gap {
            place,
            first: last.map(|last| last.end),
            mark: last.and_then(|last| last.mark),
            synced: 0,
        });
    }
}

/// A write of which a part was read.
struct OpenWrite {
    place: u64,
    bytes: u64,
    head: Vec<u8>,
}

impl OpenWrite {
    /// `None` for what is too short for a write. RocksDB refuses that by itself.
    fn whole(self) -> Option<Write> {
        let (sequence, count) = numbers(&self.head)?;
        Some(Write {
            place: self.place,
            sequence,
            end: sequence.saturating_add(count),
            mark: Mark::decode(&self.head[BATCH_HEADER_BYTES..]),
            is_clean_up: self.bytes == BATCH_HEADER_BYTES as u64 + count * RANGE_DELETION_BYTES,
        })
    }
}

/// The sequence number and the number of operations that a write begins with.
fn numbers(head: &[u8]) -> Option<(u64, u64)> {
    let (sequence, rest) = head.split_first_chunk::<8>()?;
    let count = u32::from_le_bytes(*rest.first_chunk()?);
    Some((u64::from_le_bytes(*sequence), u64::from(count)))
}

/// Whether the first part of a write can be one: cheaper to see than whether it fits its checksum.
fn is_likely(body: &[u8]) -> bool {
    // At the end of a block it may be too short to tell.
    numbers(body).is_none_or(|(sequence, count)| sequence <= MAX_SEQUENCE && count <= MAX_COUNT)
}

/// What is known of a whole write.
#[derive(Clone, Copy)]
struct Write {
    place: u64,
    /// Of its first operation.
    sequence: u64,
    /// Of the next write's first operation.
    end: u64,
    mark: Option<Mark>,
    is_clean_up: bool,
}

/// The place where the log breaks off.
struct Gap {
    place: u64,
    /// The first sequence number that is missing. Where nothing lies in front of the gap, it is found behind it.
    first: Option<u64>,
    /// That of the last write in front of it.
    mark: Option<Mark>,
    /// Of a build without marks: up to where its log was on disk when it began the next write.
    synced: u64,
}

impl Gap {
    /// Whether a write behind the gap was made when what is missing there was on disk.
    fn was_synced_before(&mut self, write: &Write) -> bool {
        let is_of_same_log = match (self.mark, write.mark) {
            (Some(own), mark) => mark.is_some_and(|mark| mark.database == own.database),
            (None, _) => true,
        };
        if !is_of_same_log {
            return false;
        }
        let first = *self.first.get_or_insert(write.sequence.saturating_sub(1).max(1));
        // A log that lies in this one as a value has other numbers. No operation takes less than a byte.
        if write.sequence < first || write.sequence - first > write.place - self.place {
            return false;
        }
        let synced = write.mark.map_or(self.synced, |mark| mark.synced);
        if write.mark.is_none() && !write.is_clean_up {
            self.synced = write.end.saturating_sub(1);
        }
        synced >= first
    }
}

#[cfg(test)]
mod tests {
    use engine::conformance::sample::noise;

    use super::*;
    use crate::records::append;

    /// A log in the making, and what its engine knows.
    #[derive(Clone)]
    struct Log {
        bytes: Vec<u8>,
        next: u64,
        synced: u64,
        /// Where each write begins.
        places: Vec<usize>,
        /// What its marks say; an older build has none.
        database: Option<u32>,
    }

    impl Log {
        fn new(has_marks: bool) -> Self {
            Self { bytes: Vec::new(), next: 100, synced: 99, places: Vec::new(), database: has_marks.then_some(7) }
        }

        fn write(&mut self, count: u32, operations: &[u8], synced: bool) {
            let mark = self.database.map(|database| Mark { database, synced: self.synced }.encode());
            let mark = mark.as_ref().map_or(&[][..], |mark| mark);
            let write = [&self.next.to_le_bytes()[..], &count.to_le_bytes(), mark, operations].concat();
            self.places.push(self.bytes.len());
            append(&mut self.bytes, &write);
            self.next += u64::from(count);
            self.synced = if synced { self.next - 1 } else { self.synced };
        }

        /// Three synced writes, so that a gap has something in front of it.
        fn begun(has_marks: bool) -> Self {
            let mut log = Self::new(has_marks);
            (0..3).for_each(|_| log.write(2, &[5; 1000], true));
            log
        }

        fn cleaned_up(mut self, regions: u32) -> Self {
            self.write(regions, &vec![0xf; 38 * regions as usize], false);
            self
        }

        fn written(mut self, bytes: usize) -> Self {
            self.write(3, &vec![6; bytes], true);
            self
        }

        /// Writes without a sync, as only a test does.
        fn buffered(mut self, bytes: usize) -> Self {
            self.write(1, &vec![6; bytes], false);
            self
        }

        /// A part of a write does not reach the disk.
        fn without(mut self, write: usize, range: std::ops::Range<usize>) -> Self {
            let place = self.places[write];
            self.bytes[place + range.start..place + range.end].fill(0);
            self
        }

        fn end(&self) -> End {
            end(&[&self.bytes])
        }

        fn unfinished_at(&self, write: usize) -> End {
            End::Unfinished { place: self.places[write] as u64 }
        }
    }

    fn end(files: &[&[u8]]) -> End {
        let mut scan = Scan::behind(99);
        for file in files {
            file.chunks(BLOCK_BYTES).for_each(|block| scan.block(block));
            scan.end_file();
        }
        scan.end()
    }

    fn is_damaged(end: End) -> bool {
        matches!(end, End::Damaged { .. })
    }

    #[test]
    fn a_whole_log_ends_soundly() {
        let log = Log::begun(true).written(100_000).cleaned_up(2).written(10);
        assert_eq!(log.end(), End::Sound);
        assert_eq!(end(&[]), End::Sound);
        assert_eq!(end(&[&log.bytes, b"", &log.bytes]), End::Sound);
    }

    #[test]
    fn an_unfinished_write_is_where_the_log_ends() {
        for bytes in [10, 5_000, 100_000] {
            let log = Log::begun(true).written(bytes);
            for length in (log.places[3] + 1..log.bytes.len()).step_by(bytes / 10) {
                assert_eq!(end(&[&log.bytes[..length]]), log.unfinished_at(3), "cut to {length}");
                let zeros = vec![0; log.bytes.len() + 50_000 - length];
                let longer = [&log.bytes[..length], &zeros].concat();
                assert_eq!(end(&[&longer]), log.unfinished_at(3), "zeros from {length} on");
            }
            assert_eq!(log.clone().without(3, 0..7).end(), log.unfinished_at(3));
        }
    }

    /// Several writes of which no sync has covered any reach the disk in any order.
    #[test]
    fn sound_writes_behind_one_that_is_missing_prove_nothing_by_themselves() {
        let log = Log::begun(true).cleaned_up(1).cleaned_up(3).written(40_000);
        assert_eq!(log.clone().without(3, 0..45).end(), log.unfinished_at(3));
        assert_eq!(log.clone().without(4, 20..30).end(), log.unfinished_at(4));
        let log = Log::begun(true).buffered(100).buffered(50_000).buffered(1).written(200);
        assert_eq!(log.clone().without(4, 30_000..34_096).end(), log.unfinished_at(4));
    }

    /// The newest file is cut first.
    #[test]
    fn an_interrupted_cut_is_found_again() {
        let log = Log::begun(true).cleaned_up(1).written(100).written(100);
        let torn = log.clone().without(3, 0..45);
        let (first, second) = torn.bytes.split_at(log.places[4]);
        for rest in [&second[..log.places[5] - log.places[4]], &second[..50], b""] {
            assert_eq!(end(&[first, rest]), log.unfinished_at(3));
        }
        assert_eq!(end(&[&first[..log.places[3]], b""]), End::Sound, "and it is made once");
    }

    #[test]
    fn a_write_that_knows_of_a_sync_proves_damage() {
        let log = Log::begun(true).written(100).written(100);
        assert!((0..4).all(|write| is_damaged(log.clone().without(write, 0..90).end())));
        assert_eq!(log.clone().without(4, 0..90).end(), log.unfinished_at(4), "nothing comes behind the last one");
        let (first, second) = log.bytes.split_at(log.places[4]);
        assert_eq!(end(&[first, second]), End::Sound);
        assert_eq!(
            end(&[&[first, &[0; 5_000]].concat(), second]),
            End::Sound,
            "nothing is missing in front of the zeros"
        );
        assert!(is_damaged(end(&[&first[..first.len() - 1], second])), "the proof is in the next file");
    }

    #[test]
    fn a_gap_at_the_beginning_is_judged_by_what_comes_behind() {
        let mut log = Log::new(true).written(100).written(100);
        assert!(is_damaged(log.clone().without(0, 0..90).end()));
        log = Log::new(true).cleaned_up(1).written(100);
        assert_eq!(log.clone().without(0, 0..45).end(), log.unfinished_at(0));
    }

    #[test]
    fn a_log_continues_the_tables_and_its_own_files() {
        for has_marks in [true, false] {
            let log = Log::begun(has_marks);
            assert!(is_damaged(end(&[&log.bytes[log.places[1]..]])), "the first write is in no table");
        }
        let log = Log::begun(true).cleaned_up(1).written(100).written(100);
        let part = |writes: std::ops::Range<usize>| &log.bytes[log.places[writes.start]..log.places[writes.end]];
        assert!(is_damaged(end(&[part(0..1), part(2..3)])), "a file between them is gone");
        assert_eq!(end(&[part(0..3), part(4..5)]), End::Sound, "a power cut took the clean-up");
        assert!(is_damaged(end(&[part(0..3), &log.bytes[log.places[4]..]])), "the clean-up was on disk");
    }

    #[test]
    fn a_flipped_bit_is_damage_wherever_it_is() {
        let mut log = Log::begun(true).written(100);
        let last = log.places[3];
        log.bytes[last + 5] ^= 0x40;
        assert!(is_damaged(log.end()), "the length of the last write");
        log.bytes[last + 5] ^= 0x40;
        log.bytes[last + 50] ^= 0x01;
        assert!(is_damaged(log.end()), "its data");
    }

    #[test]
    fn a_flipped_bit_is_damage_in_the_first_write_behind_a_file_with_zeros() {
        for bytes in [100, 40_000] {
            let log = Log::begun(true);
            let first = [&log.bytes[..], &[0; 100_000]].concat();
            let mut second = Log { bytes: Vec::new(), ..log }.written(bytes).bytes;
            second.extend([0; 100_000]);
            assert!(matches!(end(&[&first, &second]), End::Unfinished { place } if place > first.len() as u64));
            second[bytes] ^= 0x10;
            assert!(is_damaged(end(&[&first, &second])), "{bytes} bytes");
        }
    }

    /// A write over zeros changes no length, so only its sectors tell whether it is whole.
    #[test]
    fn any_subset_of_the_sectors_of_the_last_write_is_an_unfinished_write() {
        for seed in 0..4 {
            let mut log = Log::begun(true);
            log.write(3, &noise(seed, 3_000 + 100 * seed as usize), true);
            let (first, length) = (log.places[3], log.bytes.len());
            let sectors = first / 512..length.div_ceil(512);
            for lost in 1_u32..1 << sectors.len() {
                let mut torn = [&log.bytes[..], &[0; 5_000]].concat();
                for (_, sector) in sectors.clone().enumerate().filter(|(bit, _)| lost & 1 << bit != 0) {
                    torn[first.max(512 * sector)..512 * (sector + 1)].fill(0);
                }
                assert_eq!(end(&[&torn]), log.unfinished_at(3), "seed {seed}, sectors {lost:b}");
            }
        }
    }

    /// Their clean-ups alone are not synced, and each other write is before the next begins.
    #[test]
    fn what_older_builds_wrote_is_judged_by_its_order() {
        let log = Log::begun(false).cleaned_up(2).cleaned_up(1).written(100);
        assert_eq!(log.clone().without(3, 0..60).end(), log.unfinished_at(3));
        assert_eq!(log.clone().without(4, 0..40).end(), log.unfinished_at(4));
        let log = Log::begun(false).written(100).cleaned_up(1).written(100).written(100);
        assert!((0..5).all(|write| is_damaged(log.clone().without(write, 0..40).end())));
    }

    /// The header of the write that holds it is lost, so that nothing says where that write ends.
    #[test]
    fn a_log_that_is_a_value_is_not_taken_for_the_log_itself() {
        let own = Log::begun(true).written(100).written(100);
        // One of another database, and one of any program that uses RocksDB, with the numbers that come next in this
        // log.
        let others = [Some(8), None].map(|database| Log { bytes: Vec::new(), database, ..own.clone() });
        let others = others.map(|log| (0..50).fold(log, |log, _| log.written(100)));
        for value in [&own, &others[0], &others[1]] {
            let mut log = own.clone();
            log.write(1, &value.bytes, true);
            let holder = log.places.len() - 1;
            assert_eq!(log.clone().without(holder, 0..60).end(), log.unfinished_at(holder));
            log.bytes.truncate(log.bytes.len() - 1);
            assert_eq!(log.end(), log.unfinished_at(holder));
        }
    }
}
