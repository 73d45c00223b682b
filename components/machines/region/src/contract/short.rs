//! The short form of a plain append and of its acknowledgement. Nearly all messages of busy regions are one of the two.
//!
//! The form leaves out the stores, which the connection knows, and every field that has its usual value. Each number is
//! a varint.
//!
//! | message | numbers and bytes |
//! |---|---|
//! | append | 1, *head*, term of the entry before, count of entries; for each entry its length and its data |
//! | acknowledgement | 2, *head*, fortification or 0 |
//! | *head* | region, sending peer, receiving peer, `conf_ver`, `version`, term, index, commit |
//!
//! Both peers are voters. The entries of an append are normal ones of the message's term, and follow its index.

use bytes::{Bytes, BytesMut};
use engine::{Entry, EntryType};
use lease::PromiseNumber;
use prost::encoding::decode_varint;
use raft::eraftpb::{Message, MessageType};
use types::{Peer, PeerRole, RangeChanges, RegionEpoch, StoreId};

use super::RegionMessage;

const APPEND: u64 = 1;
const ACKNOWLEDGEMENT: u64 = 2;

/// Most entries of a short append. An empty entry is one byte there, and a hundred in memory.
const MAX_ENTRIES: u64 = 1024;

impl RegionMessage {
    /// Writes the message's short form. False, with nothing written, if that form would lose something.
    pub fn write_short(&self, out: &mut BytesMut) -> bool {
        let Some(kind) = kind_of(self) else { return false };
        let Self { region, from, to, epoch, raft, fortification, .. } = self;
        put(
            [kind, region.0, from.id.0, to.id.0, epoch.conf_ver, epoch.version, raft.term, raft.index, raft.commit],
            out,
        );
        if kind == ACKNOWLEDGEMENT {
            put([fortification.map_or(0, PromiseNumber::get)], out);
            return true;
        }
        put([raft.log_term, raft.entries.len() as u64], out);
        for entry in &raft.entries {
            put([entry.data.len() as u64], out);
            out.extend_from_slice(&entry.data);
        }
        true
    }

    /// Takes a short form off bytes that came from the store `from` to the store `to`. `None` if they begin with none.
    pub fn read_short(rest: &mut &[u8], from: StoreId, to: StoreId) -> Option<Self> {
        let [kind @ (APPEND | ACKNOWLEDGEMENT), region, sender, receiver, conf_ver, version, term, index, commit] =
            numbers(rest)?
        else {
            return None;
        };
        let mut raft = Message { from: sender, to: receiver, term, index, commit, ..Message::default() };
        let mut fortification = None;
        if kind == ACKNOWLEDGEMENT {
            let [promise] = numbers(rest)?;
            (raft.msg_type, fortification) = (MessageType::MsgAppendResponse, PromiseNumber::new(promise));
        } else {
            let [log_term, count @ ..=MAX_ENTRIES] = numbers(rest)? else { return None };
            let mut entries = Vec::with_capacity(count as usize);
            for place in 1..=count {
                let [length] = numbers(rest)?;
                // A copy: an entry may stay in memory for long, and would keep the whole frame there.
                let data = Bytes::copy_from_slice(rest.split_off(..usize::try_from(length).ok()?)?);
                entries.push(Entry { term, index: index.checked_add(place)?, data, ..Entry::default() });
            }
            (raft.msg_type, raft.log_term, raft.entries) = (MessageType::MsgAppend, log_term, entries.into());
        }
        Some(Self {
            region: region.into(),
            from: Peer::voter(sender.into(), from),
            to: Peer::voter(receiver.into(), to),
            epoch: RegionEpoch { conf_ver, version },
            raft,
            note: None,
            range: None,
            range_changes: RangeChanges::default(),
            is_disk_full: false,
            is_disk_spent: false,
            is_damaged: false,
            fortification,
        })
    }
}

/// The short form that loses nothing of a message. The patterns name every field, so a new field cannot get lost.
fn kind_of(message: &RegionMessage) -> Option<u64> {
    let RegionMessage {
        region: _,
        from: from @ Peer { role: PeerRole::Voter, .. },
        to: to @ Peer { role: PeerRole::Voter, .. },
        epoch: _,
        raft,
        note: None,
        range: None,
        range_changes,
        is_disk_full: false,
        is_disk_spent: false,
        is_damaged: false,
        fortification,
    } = message
    else {
        return None;
    };
    let Message {
        msg_type,
        to: _,
        from: _,
        term,
        log_term,
        index,
        entries,
        commit: _,
        commit_term: 0,
        snapshot,
        request_snapshot: 0,
        reject: false,
        reject_hint: 0,
        context,
        deprecated_priority: 0,
        priority: 0,
        unknown_fields: _,
        cached_size: _,
    } = raft
    else {
        return None;
    };
    let has_no_more = *range_changes == RangeChanges::default() && snapshot.is_none() && context.is_empty();
    if !has_no_more || (raft.from, raft.to) != (from.id.0, to.id.0) {
        return None;
    }
    let is_plain = |(entry, place): (&Entry, u64)| {
        let Entry { entry_type, term: _, index: _, data: _, context, sync_log, unknown_fields: _, cached_size: _ } =
            entry;
        let follows = entry.term == *term && Some(entry.index) == index.checked_add(place);
        follows && *entry_type == EntryType::EntryNormal && context.is_empty() && !sync_log
    };
    let are_plain = || entries.len() as u64 <= MAX_ENTRIES && entries.iter().zip(1..).all(is_plain);
    match msg_type {
        MessageType::MsgAppend if fortification.is_none() && are_plain() => Some(APPEND),
        MessageType::MsgAppendResponse if *log_term == 0 && entries.is_empty() => Some(ACKNOWLEDGEMENT),
        _ => None,
    }
}

/// Writes up to nine varints with one copy.
fn put<const COUNT: usize>(numbers: [u64; COUNT], out: &mut BytesMut) {
    let mut bytes = [0; 10 * 9];
    let mut length = 0;
    for mut number in numbers {
        while number >= 0x80 {
            bytes[length] = number as u8 | 0x80;
            (number, length) = (number >> 7, length + 1);
        }
        bytes[length] = number as u8;
        length += 1;
    }
    out.extend_from_slice(&bytes[..length]);
}

fn numbers<const COUNT: usize>(rest: &mut &[u8]) -> Option<[u64; COUNT]> {
    let mut numbers = [0; COUNT];
    for number in &mut numbers {
        *number = decode_varint(rest).ok()?;
    }
    Some(numbers)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use types::{KeyRange, LogIndex, Term};

    use super::super::Note;
    use super::*;

    const FROM: StoreId = StoreId(1);
    const TO: StoreId = StoreId(2);

    const RECORDS: [&[u8]; 2] = [
        b"\x01\xac\x02\x0b\x0c\x03\x04\x06\x09\x08\x05\x02\x02ab\x00",
        b"\x02\xac\x02\x0b\x0c\x03\x04\x06\x09\x08\x07",
    ];

    fn plain() -> [RegionMessage; 2] {
        RECORDS.map(|mut record| RegionMessage::read_short(&mut record, FROM, TO).unwrap())
    }

    fn short(message: &RegionMessage) -> Option<BytesMut> {
        let mut out = BytesMut::new();
        assert_eq!(message.write_short(&mut out), !out.is_empty());
        Some(out).filter(|out| !out.is_empty())
    }

    #[test]
    fn short_forms_keep_their_bytes() {
        let [append, acknowledgement] = plain();
        let entry = |index, data: &'static str| Entry { term: 6, index, data: data.into(), ..Entry::default() };
        let head = Message { from: 11, to: 12, term: 6, index: 9, commit: 8, ..Message::default() };
        let entries = vec![entry(10, "ab"), entry(11, "")].into();
        assert_eq!(append.raft, Message { msg_type: MessageType::MsgAppend, log_term: 5, entries, ..head.clone() });
        assert_eq!(acknowledgement.raft, Message { msg_type: MessageType::MsgAppendResponse, ..head });
        assert_eq!((append.fortification, acknowledgement.fortification), (None, PromiseNumber::new(7)));
        assert_eq!((append.region.0, append.epoch), (300, RegionEpoch { conf_ver: 3, version: 4 }));
        assert_eq!((append.from, append.to), (Peer::voter(11.into(), FROM), Peer::voter(12.into(), TO)));
        assert_eq!([short(&append).unwrap(), short(&acknowledgement).unwrap()], RECORDS);
    }

    #[test]
    fn no_field_gets_lost() {
        fn entry(message: &mut RegionMessage) -> &mut Entry {
            let term = message.raft.term;
            let index = message.raft.index + 1 + message.raft.entries.len() as u64;
            message.raft.entries.push(Entry { term, index, ..Entry::default() });
            message.raft.entries.last_mut().unwrap()
        }
        let changes: [fn(&mut RegionMessage); 29] = [
            |message| message.from.role = PeerRole::Learner,
            |message| message.to.role = PeerRole::IncomingVoter,
            |message| message.note = Some(Note::WhoAreMembers),
            |message| message.range = Some(KeyRange::new("a", "b")),
            |message| message.range_changes = RangeChanges::checked(vec![(LogIndex(7), Term(6))], vec![]).unwrap(),
            |message| message.is_disk_full = true,
            |message| message.is_disk_spent = true,
            |message| message.is_damaged = true,
            |message| message.fortification = PromiseNumber::new(u64::MAX),
            |message| message.raft.msg_type = MessageType::MsgHeartbeat,
            |message| message.raft.from += 1,
            |message| message.raft.to += 1,
            |message| message.raft.log_term += 1,
            |message| message.raft.index = u64::MAX,
            |message| message.raft.commit_term = 1,
            |message| _ = message.raft.mut_snapshot(),
            |message| message.raft.request_snapshot = 1,
            |message| message.raft.reject = true,
            |message| message.raft.reject_hint = 1,
            |message| message.raft.context = "context".into(),
            |message| message.raft.deprecated_priority = 1,
            |message| message.raft.priority = -1,
            |message| _ = entry(message),
            |message| entry(message).term -= 1,
            |message| entry(message).index += 1,
            |message| entry(message).entry_type = EntryType::EntryConfChangeV2,
            |message| entry(message).context = "context".into(),
            |message| entry(message).sync_log = true,
            |message| (0..=MAX_ENTRIES).for_each(|_| _ = entry(message)),
        ];
        let mut still_short = 0;
        for (change, mut message) in changes.iter().flat_map(|change| plain().map(|message| (change, message))) {
            change(&mut message);
            let Some(bytes) = short(&message) else { continue };
            assert_eq!(RegionMessage::read_short(&mut &bytes[..], FROM, TO), Some(message));
            still_short += 1;
        }
        assert_eq!(
            still_short, 4,
            "an acknowledgement's fortification and index; an append's earlier term and third entry"
        );
    }

    #[test]
    fn too_many_entries_get_no_memory() {
        let mut record = BytesMut::from(&RECORDS[0][..11]);
        put([u64::MAX], &mut record);
        assert_eq!(RegionMessage::read_short(&mut &record[..], FROM, TO), None);
    }
}
