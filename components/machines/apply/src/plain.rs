//! Executes a plain entry straight from its bytes. Nearly all entries are plain: they hold only batches of puts and
//! deletes, and no command is refused.
//!
//! Decoding an entry into messages costs a list for each command, and several moves of each key. This module knows only
//! the layout that the generated encoder writes. With any other byte it takes its changes back, and
//! [`entry`](crate::entry) reads the entry.

use bytes::Bytes;
use engine::{Entry, EntryType, StateBatch};
use prost::encoding::decode_varint;
use types::entry::{ENTRY_VERSION, OLDEST_ENTRY_VERSION, context_of};
use types::{ColumnFamily, CommandKind, RegionDescriptor};

/// The first byte of a field that holds a number.
const fn number_tag(field: u8) -> u8 {
    field << 3
}

/// The first byte of a field that holds bytes or a message.
const fn bytes_tag(field: u8) -> u8 {
    field << 3 | 2
}

// The fields of `proto/raftyard/log.proto`, from the outermost message to the innermost.
const VERSION: u8 = number_tag(1);
const REGION_VERSION: u8 = number_tag(2);
const COMMAND: u8 = bytes_tag(3);
const WRITE: u8 = bytes_tag(1);
const OPERATION: u8 = bytes_tag(1);
const PUT: u8 = bytes_tag(1);
const DELETE: u8 = bytes_tag(2);
const FAMILY: u8 = number_tag(1);
const KEY: u8 = bytes_tag(2);
const VALUE: u8 = bytes_tag(3);

/// Adds the changes of a plain entry to the batch, and returns the number of its commands. Each of them is answered
/// with [`Written`](types::CommandOutput::Written). `None` for any other entry; the batch is unchanged then.
pub(crate) fn execute(batch: &mut StateBatch, region: &RegionDescriptor, entry: &Entry) -> Option<usize> {
    if entry.entry_type != EntryType::EntryNormal || entry.context != context_of(CommandKind::User) {
        return None;
    }
    let before = batch.save_point();
    let commands = add_commands(batch, region, &entry.data);
    if commands.is_none() {
        batch.roll_back(before);
    }
    commands
}

fn add_commands(batch: &mut StateBatch, region: &RegionDescriptor, data: &Bytes) -> Option<usize> {
    let mut entry = Fields(data);
    let version = u32::try_from(entry.number(VERSION)?).ok()?;
    let region_version = entry.number(REGION_VERSION)?;
    if !(OLDEST_ENTRY_VERSION..=ENTRY_VERSION).contains(&version) || region_version != region.epoch.version {
        return None;
    }
    let mut commands = 0;
    while commands == 0 || !entry.is_empty() {
        let mut write = entry.message(COMMAND)?.only(WRITE)?;
        loop {
            add_change(batch, region, data, write.message(OPERATION)?)?;
            if write.is_empty() {
                break;
            }
        }
        commands += 1;
    }
    Some(commands)
}

fn add_change(batch: &mut StateBatch, region: &RegionDescriptor, data: &Bytes, operation: Fields<'_>) -> Option<()> {
    let is_put = operation.is_at(PUT);
    let mut change = operation.only(if is_put { PUT } else { DELETE })?;
    let family = ColumnFamily::from_number(u32::try_from(change.number(FAMILY)?).ok()?)?;
    let key = change.bytes(KEY).filter(|key| region.range.contains(key))?;
    if is_put {
        batch.put(family, data.slice_ref(key), data.slice_ref(change.bytes(VALUE)?));
    } else {
        batch.delete(family, data.slice_ref(key));
    }
    change.is_empty().then_some(())
}

/// The fields of a message that are not read yet. A method returns `None` if they are damaged, or not as it expects.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn is_at(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The number behind a tag. The encoder leaves a zero out.
    #[inline]
    fn number(&mut self, tag: u8) -> Option<u64> {
        let (number, rest) = match *self.0 {
            [first, low @ ..0x80, ref rest @ ..] if first == tag => (low.into(), rest),
            [first, low, high @ ..0x80, ref rest @ ..] if first == tag => {
                (u64::from(high) << 7 | u64::from(low & 0x7f), rest)
            }
            [first, ref rest @ ..] if first == tag => {
                let mut rest = rest;
                (decode_varint(&mut rest).ok()?, rest)
            }
            _ => (0, self.0),
        };
        self.0 = rest;
        Some(number)
    }

    /// The bytes behind a tag and their length. The encoder leaves empty bytes out.
    #[inline]
    fn bytes(&mut self, tag: u8) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number(tag)?).ok()?;
        self.0.split_off(..length)
    }

    /// The next field, which must be a message with this tag.
    #[inline]
    fn message(&mut self, tag: u8) -> Option<Self> {
        if self.is_at(tag) { self.bytes(tag).map(Self) } else { None }
    }

    /// The same, if no other field follows.
    #[inline]
    fn only(mut self, tag: u8) -> Option<Self> {
        let message = self.message(tag)?;
        self.is_empty().then_some(message)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use prost::Message as _;
    use proto::log::{Command, EntryBatch};
    use types::ColumnFamily::{Default as Plain, Lock, Write};
    use types::{CommandOutput, KeyRange, RegionEpoch};

    use super::*;
    use crate::build::{batch, compare_and_swap, delete, delete_range, put};
    use crate::entry::{self, Content};
    use crate::pending::PendingBatch;

    fn region() -> RegionDescriptor {
        let epoch = RegionEpoch { conf_ver: 1, version: 300 };
        RegionDescriptor { range: KeyRange::new("", "m"), epoch, ..RegionDescriptor::default() }
    }

    fn encode(commands: Vec<Command>) -> Vec<u8> {
        EntryBatch { version: ENTRY_VERSION, region_version: 300, commands, admin: None }.encode_to_vec()
    }

    /// Whether the data are those of a plain entry. Checks that decoding and executing them gives the same changes and
    /// answers.
    fn is_plain(data: Vec<u8>) -> bool {
        let entry = Entry { data: data.into(), ..Entry::default() };
        let mut direct = StateBatch::default();
        let Some(count) = execute(&mut direct, &region(), &entry) else {
            assert_eq!(direct, StateBatch::default());
            return false;
        };
        let Ok(Content::Commands { region_version: 300, commands }) = entry::read(region().id, entry) else {
            panic!("a plain entry has commands of the region's version");
        };
        assert_eq!(commands.len(), count);
        let state = MemDisk::default().open_state().unwrap();
        let mut decoded = PendingBatch::default();
        for command in commands {
            let answer = crate::execute::execute(&mut decoded, &state, &region(), command);
            assert_eq!(answer.unwrap(), Ok(CommandOutput::Written));
        }
        assert_eq!(direct, decoded.batch);
        true
    }

    #[test]
    fn puts_and_deletes_of_any_length_are_plain() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 70_000] {
            let long = vec![b'a'; length];
            let first = batch(vec![put(Plain, long.clone(), "value"), delete(Lock, long.clone())]);
            assert!(is_plain(encode(vec![first, batch(vec![put(Write, "key", long)])])), "{length}");
        }
    }

    #[test]
    fn one_other_command_makes_an_entry_not_plain() {
        let others = [
            Command::default(),
            batch(Vec::new()),
            batch(vec![put(Plain, "b", "1"), put(Plain, "outside", "1")]),
            batch(vec![delete_range(Plain, KeyRange::new("a", "b"))]),
            compare_and_swap(Plain, "a", None, None),
        ];
        for other in others {
            assert!(!is_plain(encode(vec![batch(vec![put(Plain, "a", "1")]), other])));
        }
        assert!(!is_plain(encode(Vec::new())) && !is_plain(Vec::new()));
    }

    #[test]
    fn damaged_bytes_are_never_read_differently() {
        let whole = encode(vec![batch(vec![put(Lock, "a", "1"), delete(Plain, "b")]), batch(vec![put(Plain, "", "")])]);
        for place in 0..whole.len() {
            is_plain(whole[..place].to_vec());
            for byte in 0..=u8::MAX {
                let mut data = whole.clone();
                data[place] = byte;
                is_plain(data);
            }
        }
    }
}
