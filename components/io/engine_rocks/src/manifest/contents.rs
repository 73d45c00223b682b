//! What the changes of a manifest add up to: the files that must exist, and how far the tables reach.
//!
//! A change is RocksDB's `VersionEdit`: a row of fields, each behind a tag. Tags and numbers are varints, and a string
//! has its length in front.

use std::collections::{BTreeMap, BTreeSet};

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const COMPACTION_CURSOR: u64 = 5;
const DELETED_TABLE: u64 = 6;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const OLDEST_LOG_NUMBER: u64 = 10;
const NEW_TABLE: u64 = 103;
const FAMILY: u64 = 200;
const NEW_FAMILY: u64 = 201;
const LAST_FAMILY: u64 = 203;
const ATOMIC_GROUP: u64 = 300;
const NEW_BLOB_FILE: u64 = 400;
const BLOB_GARBAGE: u64 = 401;
/// A tag with this bit stands before a string, and a reader may pass over both.
const OPTIONAL: u64 = 1 << 13;
const FINISHED_LOG: u64 = OPTIONAL + 7;
const LOGS_DELETED_BELOW: u64 = OPTIONAL + 8;
/// Ends the further fields of a new table.
const END_OF_TABLE: u64 = 1;
/// One of these fields: the oldest blob file that the table points to.
const OLDEST_BLOB_FILE: u64 = 4;
/// Ends the further fields of a new blob file, and of its garbage.
const END_OF_BLOB_FILE: u64 = 0;

#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Each with the oldest blob file that it points to.
    tables: BTreeMap<u64, Option<u64>>,
    /// Each with the number of its blobs that are no garbage. No change names the deletion of a blob file.
    blob_files: BTreeMap<u64, u64>,
    /// Finished files of the write-ahead log. The files below `first_log` are deleted.
    logs: BTreeSet<u64>,
    first_log: u64,
    last_sequence: u64,
    /// A manifest begins with a copy of the last state. The first change behind this copy has the next file's number.
    is_complete: bool,
    is_unreadable: bool,
}

impl Contents {
    /// Takes the next change.
    pub(super) fn apply(&mut self, change: &[u8]) {
        let mut fields = Fields(change);
        while !fields.0.is_empty() && !self.is_unreadable {
            self.is_unreadable = self.field(&mut fields).is_none();
        }
    }

    fn field(&mut self, fields: &mut Fields<'_>) -> Option<()> {
        match fields.number()? {
            LOG_NUMBER | PREVIOUS_LOG_NUMBER | OLDEST_LOG_NUMBER | FAMILY | LAST_FAMILY | ATOMIC_GROUP => {
                fields.number()?;
            }
            NEXT_FILE_NUMBER => self.is_complete = fields.number().map(|_| true)?,
            LAST_SEQUENCE => self.last_sequence = self.last_sequence.max(fields.number()?),
            COMPACTION_CURSOR => {
                let _level = fields.number()?;
                let _key = fields.string()?;
            }
            // A table that only changes its level is deleted first, and then added.
            DELETED_TABLE => {
                let _level = fields.number()?;
                let number = fields.number()?;
                self.tables.remove(&number);
            }
            NEW_TABLE => self.tables.extend([fields.table()?]),
            NEW_BLOB_FILE => {
                let (number, blobs) = fields.blobs()?;
                let _checksum = (fields.string()?, fields.string()?);
                fields.skip_to(END_OF_BLOB_FILE)?;
                self.blob_files.insert(number, blobs);
            }
            BLOB_GARBAGE => {
                let (number, garbage) = fields.blobs()?;
                fields.skip_to(END_OF_BLOB_FILE)?;
                let live = self.blob_files.remove(&number).unwrap_or(0).saturating_sub(garbage);
                if live > 0 {
                    self.blob_files.insert(number, live);
                }
            }
            FINISHED_LOG => _ = self.logs.insert(Fields(fields.string()?).number()?),
            LOGS_DELETED_BELOW => self.first_log = self.first_log.max(Fields(fields.string()?).number()?),
            tag if tag == COMPARATOR || tag == NEW_FAMILY || tag & OPTIONAL != 0 => _ = fields.string()?,
            _ => return None,
        }
        Some(())
    }

    /// The sequence number of the newest write in the tables; `None` when the changes describe no database.
    pub(super) fn last_sequence(&self) -> Option<u64> {
        (self.is_complete && !self.is_unreadable).then_some(self.last_sequence)
    }

    /// The names of the files that the database needs.
    pub(super) fn files(&self) -> impl Iterator<Item = String> {
        let tables = self.tables.keys().map(|number| format!("{number:06}.sst"));
        // RocksDB also deletes the blob files that are older than all that the tables point to.
        let oldest = self.tables.values().flatten().min();
        let blob_files = oldest.into_iter().flat_map(|oldest| self.blob_files.range(oldest..));
        let blob_files = blob_files.map(|(number, _)| format!("{number:06}.blob"));
        tables.chain(blob_files).chain(self.logs.range(self.first_log..).map(|number| format!("{number:06}.log")))
    }
}

/// The rest of a change.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn number(&mut self) -> Option<u64> {
        let last = self.0.iter().take(10).position(|byte| byte & 0x80 == 0)?;
        let bytes = self.0.split_off(..=last)?;
        Some(bytes.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..length)
    }

    /// Reads the description of a new table, and gives the table's number and its oldest blob file.
    fn table(&mut self) -> Option<(u64, Option<u64>)> {
        let _level = self.number()?;
        let number = self.number()?;
        let _bytes = self.number()?;
        let _keys = (self.string()?, self.string()?);
        let _sequences = (self.number()?, self.number()?);
        let mut oldest_blob_file = None;
        loop {
            match self.number()? {
                END_OF_TABLE => return Some((number, oldest_blob_file)),
                OLDEST_BLOB_FILE => oldest_blob_file = Some(Fields(self.string()?).number()?),
                _ => _ = self.string()?,
            }
        }
    }

    /// Reads the number of a blob file, and a count of its blobs.
    fn blobs(&mut self) -> Option<(u64, u64)> {
        let number = self.number()?;
        let count = self.number()?;
        let _bytes = self.number()?;
        Some((number, count))
    }

    /// Passes over further fields, and over the tag that ends them.
    fn skip_to(&mut self, end: u64) -> Option<()> {
        loop {
            if self.number()? == end {
                return Some(());
            }
            self.string()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    /// Next file 9, last sequence 300, and the new tables 7 and 8 with one further field.
    const FLUSH: &[u8] =
        b"\x03\x09\x04\xac\x02\x67\0\x07\x10\x01a\x01z\x01\x02\x05\x01\x07\x01\x67\0\x08\x10\x01a\x01z\x01\x02\x01";

    fn contents(changes: &[&[u8]]) -> Contents {
        let mut contents = Contents::default();
        changes.iter().for_each(|change| contents.apply(change));
        contents
    }

    #[test]
    fn changes_add_up() {
        let compaction = b"\x06\0\x07";
        let logs = b"\x87\x40\x02\x04\x01\x87\x40\x02\x05\x01\x88\x40\x01\x05";
        let contents = contents(&[FLUSH, compaction, logs]);
        assert_eq!(contents.last_sequence(), Some(300));
        assert_eq!(contents.files().collect::<Vec<_>>(), ["000008.sst", "000005.log"]);
    }

    #[test]
    fn a_blob_file_is_needed_while_a_table_may_point_to_it() {
        // Table 9 points to the files from 5 on. The files 4, 5 and 6 have two blobs each.
        let table = b"\x67\0\x09\x10\x01a\x01z\x01\x02\x04\x01\x05\x01";
        let files = b"\x90\x03\x04\x02\x10\0\0\0\x90\x03\x05\x02\x10\0\0\0\x90\x03\x06\x02\x10\0\0\0";
        let garbage = b"\x91\x03\x06\x01\x08\0";
        let needed = |changes: &[&[u8]]| contents(changes).files().collect::<Vec<_>>().join(" ");
        assert_eq!(needed(&[table, files, garbage]), "000009.sst 000005.blob 000006.blob");
        assert_eq!(needed(&[table, files, garbage, garbage]), "000009.sst 000005.blob");
        assert_eq!(needed(&[table, files, b"\x06\0\x09"]), "");
    }

    #[test]
    fn incomplete_and_unknown_changes_describe_no_database() {
        for changes in [&[][..], &[&FLUSH[2..]], &[&FLUSH[..FLUSH.len() - 1]], &[FLUSH, b"\x08\x01"]] {
            assert_eq!(contents(changes).last_sequence(), None, "{changes:?}");
        }
    }

    #[test]
    fn any_bytes_are_read_to_an_end() {
        let mut rng = Rng::new(1);
        for _ in 0..5_000 {
            let mut change = FLUSH.to_vec();
            for _ in 0..=rng.below(4) {
                let at = rng.below(change.len() as u64) as usize;
                let byte = [rng.next_u64() as u8, 0xff][rng.below(2) as usize];
                change.splice(at..=at, vec![byte; 1 + rng.below(11) as usize]);
            }
            assert!(contents(&[&change]).files().count() <= change.len() / 4);
        }
    }
}
