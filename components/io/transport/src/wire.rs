//! Messages of regions as they travel.

use bytes::{BufMut, Bytes};
use lease::PromiseNumber;
use prost::Message as _;
use proto::transport as wire;
use region::{Evidence, Note, RegionMessage};
use types::{EndedRegion, FrozenRegion, KeyRange, LogIndex, Peer, PeerRole, RangeChanges, RegionEpoch, StoreId, Term};

/// The version of the protocol that this build speaks.
pub(crate) const VERSION: u32 = 1;

/// A store with this bit understands the log entries and messages of merges.
pub(crate) const MERGES: u64 = 1;

/// A store with this bit takes connections of [frames](crate::frames) at its port.
pub(crate) const FRAMES: u64 = 2;
/// A store with this bit takes liveness messages in its frames, and answers the questions of follower reads.
pub(crate) const LIVENESS: u64 = 4;
/// A store with this bit takes an [urgent connection](crate::frames::Purpose::Urgent) beside a stream.
pub(crate) const URGENT: u64 = 8;
/// A store with this bit takes frames of [packed](crate::packed) messages.
pub(crate) const PACKED: u64 = 16;

/// What a message needs beside its entries' data, at most: ids, terms, indexes, roles and their tags.
const OVERHEAD_BYTES: usize = 208;
/// The same for each entry.
const ENTRY_OVERHEAD_BYTES: usize = 48;
/// A peer, at most.
const PEER_BYTES: usize = 32;
/// A change of range, at most.
const RANGE_CHANGE_BYTES: usize = 24;
/// An ended region, at most.
const ENDED_REGION_BYTES: usize = 48;

/// A message that came in is not what it should be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MessageError {
    /// A field is not set.
    #[error("region message lacks its field {0}")]
    Missing(&'static str),
    /// A role that does not exist.
    #[error("region message has a peer of the unknown role {0}")]
    Role(u32),
    /// A list of changes of range that no log could have led to.
    #[error("region message has {0} changes of range that cannot be those of a log")]
    RangeChanges(usize),
    /// A frozen region that cannot be read.
    #[error("region message holds {0} bytes that are no frozen region")]
    Frozen(usize),
    /// The raft part cannot be read.
    #[error("region message holds {0} bytes that are no raft message")]
    Raft(usize),
    /// The rest of a packed frame cannot be read.
    #[error("a packed frame ends with {0} bytes that are no record")]
    Packed(usize),
    /// It names another sender than the stream's.
    #[error("region message claims to come from store {claimed} on a stream of store {stream}")]
    Sender {
        /// The store that the message names.
        claimed: StoreId,
        /// The store that said Hello.
        stream: StoreId,
    },
    /// It is for another store.
    #[error("region message is for store {0}")]
    Destination(StoreId),
}

impl MessageError {
    /// The reason as a metric's label.
    pub(crate) const fn label(&self) -> &'static str {
        match self {
            Self::Missing(_)
            | Self::Role(_)
            | Self::RangeChanges(_)
            | Self::Frozen(_)
            | Self::Raft(_)
            | Self::Packed(_) => "malformed",
            Self::Sender { .. } | Self::Destination(_) => "misaddressed",
        }
    }
}

/// How many bytes a message takes on the wire: at least as many as it really does.
pub(crate) fn size(message: &RegionMessage) -> usize {
    let raft = &message.raft;
    let entries: usize =
        raft.get_entries().iter().map(|entry| entry.data.len() + entry.context.len() + ENTRY_OVERHEAD_BYTES).sum();
    let snapshot = raft.get_snapshot();
    let members = snapshot.get_metadata().get_conf_state();
    let members = members.voters.len() + members.learners.len() + members.voters_outgoing.len();
    let told = match &message.note {
        Some(Note::Members(members)) => PEER_BYTES * members.len(),
        Some(Note::Absorb(source)) => {
            let range = &source.descriptor.range;
            let peers = source.descriptor.peers.len();
            OVERHEAD_BYTES + range.start.len() + range.end.len() + PEER_BYTES * peers
        }
        _ => 0,
    };
    let range = message.range.as_ref().map_or(0, |range| range.start.len() + range.end.len() + ENTRY_OVERHEAD_BYTES);
    let changes = message.range_changes.len();
    let ended = message.range_changes.ended().len();
    let range = range + RANGE_CHANGE_BYTES * changes + ENDED_REGION_BYTES * ended;
    OVERHEAD_BYTES + range + entries + raft.context.len() + snapshot.data.len() + 20 * members + told
}

/// The message as it travels.
pub(crate) fn encode(message: &RegionMessage) -> wire::RegionMessage {
    wire::RegionMessage {
        region_id: message.region.0,
        from: Some(encode_peer(message.from)),
        to: Some(encode_peer(message.to)),
        conf_ver: message.epoch.conf_ver,
        version: message.epoch.version,
        raft: Bytes::from(message.raft_bytes()),
        note: message.note.as_ref().map(encode_note),
        range: message.range.clone().map(|KeyRange { start, end }| wire::KeyRange { start, end }),
        range_changes: encode_range_changes(&message.range_changes),
        disk_full: message.is_disk_full,
        disk_spent: message.is_disk_spent,
        damaged: message.is_damaged,
        word: message.fortification.map_or(0, PromiseNumber::get),
        ended: message.range_changes.ended().iter().map(encode_ended).collect(),
    }
}

/// Writes messages as a [`Batch`](wire::Batch), without making one.
pub(crate) fn encode_batch(messages: &[RegionMessage], content: &mut impl BufMut) {
    const MESSAGES: u32 = 1;
    for message in messages {
        prost::encoding::message::encode(MESSAGES, &encode(message), content);
    }
}

fn encode_range_changes(changes: &RangeChanges) -> Vec<wire::RangeChange> {
    changes.iter().map(|(index, term)| wire::RangeChange { index: index.0, term: term.0 }).collect()
}

fn encode_ended(ended: &EndedRegion) -> wire::EndedRegion {
    let EndedRegion { region, last, last_term, version } = *ended;
    wire::EndedRegion { region_id: region.0, index: last.0, term: last_term.0, version }
}

fn decode_range_changes(
    changes: &[wire::RangeChange],
    ended: &[wire::EndedRegion],
) -> Result<RangeChanges, MessageError> {
    let change = |change: &wire::RangeChange| (LogIndex(change.index), Term(change.term));
    let region = |ended: &wire::EndedRegion| EndedRegion {
        region: ended.region_id.into(),
        last: ended.index.into(),
        last_term: ended.term.into(),
        version: ended.version,
    };
    let list = RangeChanges::checked(changes.iter().map(change).collect(), ended.iter().map(region).collect());
    list.ok_or(MessageError::RangeChanges(changes.len() + ended.len()))
}

fn encode_note(note: &Note) -> wire::Note {
    let mut encoded = wire::Note::default();
    // A store of an earlier release sees only this part of a newer note, and does nothing.
    let nothing = || wire::note::Kind::Members(wire::Members::default());
    let kind = match note {
        Note::AskIndex { number } => wire::note::Kind::AskIndex(*number),
        Note::Index { number, index, term } => {
            wire::note::Kind::Index(wire::Index { number: *number, index: index.0, term: term.0 })
        }
        Note::Gc => wire::note::Kind::Gc(wire::Gc {}),
        Note::WhoAreMembers => wire::note::Kind::WhoAreMembers(wire::WhoAreMembers {}),
        Note::Members(members) => {
            wire::note::Kind::Members(wire::Members { members: members.iter().copied().map(encode_peer).collect() })
        }
        Note::Hash { index, hash } => wire::note::Kind::Hash(wire::Hash { index: index.0, hash: *hash }),
        Note::Differs { index, hash } => wire::note::Kind::Differs(wire::Hash { index: index.0, hash: *hash }),
        Note::Absorb(source) => {
            encoded.absorb = proto::log::Absorb::from(&**source).encode_to_vec().into();
            nothing()
        }
        Note::Declined { freeze, evidence } => {
            encoded.declined = Some(wire::Declined { freeze: freeze.0, is_proof: *evidence == Evidence::Proof });
            nothing()
        }
        Note::Ended { target } => {
            encoded.ended_in = target.0;
            wire::note::Kind::Gc(wire::Gc {})
        }
    };
    wire::Note { kind: Some(kind), ..encoded }
}

fn decode_note(note: wire::Note) -> Result<Note, MessageError> {
    if !note.absorb.is_empty() {
        let absorb = proto::log::Absorb::decode(&note.absorb[..]).ok();
        let source = absorb.and_then(|absorb| FrozenRegion::try_from(absorb).ok());
        return source.map(|source| Note::Absorb(Box::new(source))).ok_or(MessageError::Frozen(note.absorb.len()));
    }
    if let Some(wire::Declined { freeze, is_proof }) = note.declined {
        let evidence = if is_proof { Evidence::Proof } else { Evidence::Local };
        return Ok(Note::Declined { freeze: freeze.into(), evidence });
    }
    Ok(match note.kind.ok_or(MessageError::Missing("note"))? {
        wire::note::Kind::AskIndex(number) => Note::AskIndex { number },
        wire::note::Kind::Index(wire::Index { number, index, term }) => {
            Note::Index { number, index: index.into(), term: term.into() }
        }
        wire::note::Kind::Gc(_) if note.ended_in != 0 => Note::Ended { target: note.ended_in.into() },
        wire::note::Kind::Gc(_) => Note::Gc,
        wire::note::Kind::WhoAreMembers(_) => Note::WhoAreMembers,
        wire::note::Kind::Members(list) => {
            let members = list.members.into_iter().map(|member| decode_peer(Some(member), "member"));
            Note::Members(members.collect::<Result<_, _>>()?)
        }
        wire::note::Kind::Hash(wire::Hash { index, hash }) => Note::Hash { index: index.into(), hash },
        wire::note::Kind::Differs(wire::Hash { index, hash }) => Note::Differs { index: index.into(), hash },
    })
}

fn encode_peer(peer: Peer) -> wire::PeerId {
    wire::PeerId { id: peer.id.0, store_id: peer.store_id.0, role: peer.role as u32 }
}

/// The message that travelled from the store `from` to the store `to`.
pub(crate) fn decode(message: wire::RegionMessage, from: StoreId, to: StoreId) -> Result<RegionMessage, MessageError> {
    let sender = decode_peer(message.from, "from")?;
    let destination = decode_peer(message.to, "to")?;
    if sender.store_id != from {
        return Err(MessageError::Sender { claimed: sender.store_id, stream: from });
    }
    if destination.store_id != to {
        return Err(MessageError::Destination(destination.store_id));
    }
    let raft = RegionMessage::parse_raft(&message.raft).ok_or(MessageError::Raft(message.raft.len()))?;
    let epoch = RegionEpoch { conf_ver: message.conf_ver, version: message.version };
    let note = message.note.map(decode_note).transpose()?;
    let range = message.range.map(|range| KeyRange { start: range.start, end: range.end });
    let range_changes = decode_range_changes(&message.range_changes, &message.ended)?;
    Ok(RegionMessage {
        region: message.region_id.into(),
        from: sender,
        to: destination,
        epoch,
        raft,
        note,
        range,
        range_changes,
        is_disk_full: message.disk_full,
        is_disk_spent: message.disk_spent,
        is_damaged: message.damaged,
        fortification: PromiseNumber::new(message.word),
    })
}

fn decode_peer(peer: Option<wire::PeerId>, field: &'static str) -> Result<Peer, MessageError> {
    let peer = peer.ok_or(MessageError::Missing(field))?;
    let role = PeerRole::from_number(peer.role).ok_or(MessageError::Role(peer.role))?;
    Ok(Peer { id: peer.id.into(), store_id: peer.store_id.into(), role })
}

#[cfg(test)]
mod tests {
    use types::range_changes::MAX_ENDED_REGIONS;

    use super::*;

    fn message() -> RegionMessage {
        let mut raft = RegionMessage::parse_raft(&[]).expect("an empty message has all defaults");
        raft.commit = u64::MAX;
        raft.term = u64::MAX;
        raft.index = u64::MAX;
        raft.log_term = u64::MAX;
        raft.context = Bytes::from_static(b"context");
        let epoch = RegionEpoch { conf_ver: u64::MAX, version: u64::MAX };
        let peer = |id: u64, store: u64, role| Peer { id: id.into(), store_id: store.into(), role };
        RegionMessage {
            region: u64::MAX.into(),
            from: peer(u64::MAX, 1, PeerRole::IncomingVoter),
            to: peer(u64::MAX - 1, 2, PeerRole::Learner),
            epoch,
            raft,
            note: None,
            range: Some(KeyRange::new(vec![1; 9], vec![2; 9])),
            range_changes: range_changes(8),
            is_disk_full: true,
            is_disk_spent: true,
            is_damaged: true,
            fortification: None,
        }
    }

    fn range_changes(count: u64) -> RangeChanges {
        let change = |at| (LogIndex(u64::MAX - count + at), Term(u64::MAX));
        let region = u64::MAX.into();
        let last = u64::MAX.into();
        let last_term = u64::MAX.into();
        let ended = vec![EndedRegion { region, last, last_term, version: u64::MAX }; MAX_ENDED_REGIONS];
        RangeChanges::checked((1..=count).map(change).collect(), ended).expect("they ascend")
    }

    fn notes() -> [Note; 11] {
        let member = Peer { id: u64::MAX.into(), store_id: u64::MAX.into(), role: PeerRole::DemotingVoter };
        let index = u64::MAX.into();
        let hash = u64::MAX;
        let members = Note::Members(vec![member; 9]);
        let range = KeyRange::new(vec![1; 900], vec![2; 900]);
        let peers = vec![member; 9];
        let descriptor = types::RegionDescriptor { id: u64::MAX.into(), range, peers, epoch: message().epoch };
        [
            Note::Absorb(Box::new(FrozenRegion { descriptor, freeze: index, last_term: Term(u64::MAX) })),
            Note::Declined { freeze: index, evidence: Evidence::Local },
            Note::Declined { freeze: index, evidence: Evidence::Proof },
            Note::Ended { target: u64::MAX.into() },
            Note::Gc,
            Note::WhoAreMembers,
            members,
            Note::Hash { index, hash },
            Note::Differs { index, hash },
            Note::AskIndex { number: hash },
            Note::Index { number: hash, index, term: Term(9) },
        ]
    }

    fn decoded(wire: wire::RegionMessage) -> Result<RegionMessage, MessageError> {
        decode(wire, 1.into(), 2.into())
    }

    #[test]
    fn a_message_survives_the_way() {
        assert_eq!(decoded(encode(&message())), Ok(message()));
        for note in notes() {
            let message = RegionMessage { note: Some(note), ..message() };
            assert_eq!(decoded(encode(&message)), Ok(message));
        }
    }

    #[test]
    fn a_batch_by_hand_is_a_batch() {
        let messages = vec![message(), RegionMessage { note: Some(Note::Gc), ..message() }];
        let mut content = Vec::new();
        encode_batch(&messages, &mut content);
        let batch = wire::Batch::decode(&content[..]).expect("it is one");
        assert_eq!(batch, wire::Batch { messages: messages.iter().map(encode).collect(), ..Default::default() });
    }

    #[test]
    fn older_builds_tell_of_no_changes_of_range() {
        let old = wire::RegionMessage { range_changes: Vec::new(), ended: Vec::new(), ..encode(&message()) };
        assert_eq!(decoded(old), Ok(RegionMessage { range_changes: RangeChanges::default(), ..message() }));
    }

    #[test]
    fn earlier_releases_take_the_notes_of_merges_for_harmless_ones() {
        let nothing = || Note::Members(Vec::new());
        for (note, seen) in notes().iter().zip([nothing(), nothing(), nothing(), Note::Gc]) {
            let known_fields = wire::Note { kind: encode_note(note).kind, ..Default::default() };
            assert_eq!(decode_note(known_fields), Ok(seen));
        }
    }

    #[test]
    fn a_damaged_frozen_region_is_refused_or_read() {
        let good = encode_note(&notes()[0]);
        let mut rng = types::seed::Rng::new(1);
        for _ in 0..500 {
            let length = 1 + rng.below(good.absorb.len() as u64 - 1) as usize;
            let cut = wire::Note { absorb: good.absorb.slice(..length), ..good.clone() };
            assert_ne!(decode_note(cut), decode_note(good.clone()));
            let mut flipped = good.absorb.to_vec();
            flipped[length] ^= 1 << rng.below(8);
            assert_ne!(decode_note(wire::Note { absorb: flipped.into(), ..good.clone() }), decode_note(good.clone()));
        }
    }

    #[test]
    fn the_size_is_never_too_small() {
        let mut large = message();
        for note in notes() {
            large.note = Some(note);
            assert!(size(&large) >= encode(&large).encoded_len());
        }
        for length in [0, 1, 1000, 100_000] {
            large.raft.mut_entries().push(Default::default());
            let entry = large.raft.mut_entries().last_mut().expect("one was pushed");
            entry.data = vec![7; length].into();
            entry.term = u64::MAX;
            entry.index = u64::MAX;
            let exact = encode(&large).encoded_len();
            assert!(size(&large) >= exact, "{} is below {exact}", size(&large));
        }
    }

    #[test]
    fn the_largest_append_of_any_settings_is_carried() {
        let mut append = RegionMessage { range: None, range_changes: RangeChanges::default(), ..message() };
        let entry = engine::Entry { data: vec![0; types::limits::MAX_APPEND_BYTES].into(), ..Default::default() };
        append.raft.mut_entries().push(entry);
        assert!(size(&append) <= crate::TransportConfig::default().max_message_bytes());
        // A region cuts appends by its own count of their entries, which must not be lower.
        assert!(region::entries_bytes(&[Default::default()]) >= ENTRY_OVERHEAD_BYTES as u64);
    }

    #[test]
    fn what_cannot_be_is_refused() {
        let good = encode(&message());
        let without = wire::RegionMessage { from: None, ..good.clone() };
        assert_eq!(decoded(without), Err(MessageError::Missing("from")));
        let without = wire::RegionMessage { to: None, ..good.clone() };
        assert_eq!(decoded(without), Err(MessageError::Missing("to")));
        let role = wire::PeerId { id: 1, store_id: 1, role: 4 };
        assert_eq!(decoded(wire::RegionMessage { from: Some(role), ..good.clone() }), Err(MessageError::Role(4)));
        let empty = wire::RegionMessage { note: Some(wire::Note::default()), ..good.clone() };
        assert_eq!(decoded(empty), Err(MessageError::Missing("note")));
        let members = wire::note::Kind::Members(wire::Members { members: vec![role] });
        let note = wire::RegionMessage {
            note: Some(wire::Note { kind: Some(members), ..Default::default() }),
            ..good.clone()
        };
        assert_eq!(decoded(note), Err(MessageError::Role(4)));
        let twice = vec![wire::RangeChange { index: 7, term: 6 }; 2];
        let twice = wire::RegionMessage { range_changes: twice, ..good.clone() };
        assert_eq!(decoded(twice), Err(MessageError::RangeChanges(2 + MAX_ENDED_REGIONS)));
        let garbage = wire::RegionMessage { raft: Bytes::from_static(b"\xff\xff\xff"), ..good.clone() };
        assert_eq!(decoded(garbage), Err(MessageError::Raft(3)));
        let sender = MessageError::Sender { claimed: 1.into(), stream: 3.into() };
        assert_eq!(decode(good.clone(), 3.into(), 2.into()), Err(sender));
        assert_eq!(decode(good, 1.into(), 3.into()), Err(MessageError::Destination(2.into())));
    }

    /// RUSTSEC-2024-0437: protobuf 2.28 is said to overflow its stack on nested groups of unknown fields. Its skipper
    /// does not recurse; this fails, by a crash, if that ever changes.
    #[test]
    fn deeply_nested_groups_in_a_raft_message_do_not_crash() {
        const DEPTH: usize = 4 << 20;
        let open = [0x9B, 0x06]; // field 99, a group begins
        let close = [0x9C, 0x06];
        let unclosed = open.repeat(DEPTH);
        let closed = [open.repeat(DEPTH), close.repeat(DEPTH)].concat();
        for bytes in [unclosed, closed] {
            let good = encode(&message());
            let hostile = wire::RegionMessage { raft: bytes.into(), ..good };
            // Whether it is refused or its unknown fields are skipped is the same to us.
            let _ = decoded(hostile);
        }
    }
}
