//! The log engine: raft entries, hard states and lifecycle records of all regions, one fsynced batch per round.

#[cfg(feature = "log")]
mod engine;

use bytes::Bytes;
use types::codec::{DecodeError, Reader, Writer};
use types::limits::{INITIAL_LOG_INDEX, INITIAL_LOG_TERM};
use types::{Bounds, ClusterId, ClusterKind, InstanceId, LogIndex, PeerId, RegionId, StoreId, StoreState, Term};

#[cfg(feature = "log")]
pub use self::engine::{Durability, LogBatch, LogEngine, LogOp, LogStatistics, RegionLog};

/// The version of the records in this module.
pub const LOG_FORMAT_VERSION: u8 = 1;

/// The newest version of the lifecycle record.
pub const LIFECYCLE_VERSION: u8 = 2;

/// The newest version of the store ident. Only a store that is not raw writes it, and older builds refuse it (T21).
pub const IDENT_VERSION: u8 = 2;

/// Raft's hard state, which a peer must never lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The newest term that the peer has seen.
    pub term: Term,
    /// The peer that got its vote in that term; zero for none.
    pub vote: PeerId,
    /// The newest index that it knew to be committed when this was written; a lower bound.
    pub commit: LogIndex,
}

impl HardState {
    /// The hard state of a peer that started with its region, at a bootstrap or by a split.
    pub const BORN: Self = Self { term: Term(INITIAL_LOG_TERM), vote: PeerId(0), commit: LogIndex(INITIAL_LOG_INDEX) };
}

/// A region's hard state, and the peer that it belongs to (D7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegionLogState {
    /// The peer that the log belongs to.
    pub peer: PeerId,
    /// Its hard state.
    pub hard_state: HardState,
}

impl RegionLogState {
    /// The record's bytes: version, peer, term, vote, commit, checksum.
    pub fn encode(&self) -> Vec<u8> {
        let hard_state = &self.hard_state;
        Writer::record(LOG_FORMAT_VERSION)
            .u64(self.peer.0)
            .u64(hard_state.term.0)
            .u64(hard_state.vote.0)
            .u64(hard_state.commit.0)
            .seal(crc32fast::hash)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("region log state", LOG_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let peer = reader.u64()?.into();
        let hard_state =
            HardState { term: reader.u64()?.into(), vote: reader.u64()?.into(), commit: reader.u64()?.into() };
        reader.finish()?;
        Ok(Self { peer, hard_state })
    }
}

/// How a peer was created (D7). If S does not have the peer, a restart decides by this value (D8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Birth {
    /// At the store's first start, or by a split that was durable in S before L had the peer. In both cases S never
    /// loses the peer.
    Bootstrap,
    /// By a raft message from another member. The sender was not recorded.
    Message,
    /// By a raft message from another member. Until the peer gets a snapshot, the sender is the only member that it
    /// knows, and that it can ask whether it is still a member.
    Invited(Invitation),
    /// By applying its parent's split.
    Split {
        /// The region that was split.
        parent: RegionId,
        /// The parent's peer on this store.
        parent_peer: PeerId,
        /// The index of the split in the parent's log.
        index: LogIndex,
    },
}

/// The message that created a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// The sender.
    pub by: PeerId,
    /// The sender's store.
    pub store: StoreId,
    /// The sender's conf_ver, at which the peer was a member.
    pub conf_ver: u64,
}

/// The record of a region's peers on this store. L keeps it as long as the store exists (D7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    /// The peer that lives here; `None` once it is destroyed.
    pub peer: Option<PeerId>,
    /// No peer with a smaller id may ever be created here again.
    pub next_peer: PeerId,
    /// How the peer was created.
    pub birth: Birth,
}

impl Lifecycle {
    /// The record's bytes: version, peer (0 for none), next peer, birth (1 Bootstrap, 2 Message, 3 Split with parent,
    /// parent's peer and index; since version 2 also 4 Invited with the sender, its store and conf_ver), checksum. A
    /// birth that version 1 knows is written as version 1.
    pub fn encode(&self) -> Vec<u8> {
        let version = if matches!(self.birth, Birth::Invited(_)) { LIFECYCLE_VERSION } else { LOG_FORMAT_VERSION };
        let record = Writer::record(version).u64(self.peer.map_or(0, PeerId::get)).u64(self.next_peer.0);
        match self.birth {
            Birth::Bootstrap => record.u8(1),
            Birth::Message => record.u8(2),
            Birth::Split { parent, parent_peer, index } => record.u8(3).u64(parent.0).u64(parent_peer.0).u64(index.0),
            Birth::Invited(Invitation { by, store, conf_ver }) => record.u8(4).u64(by.0).u64(store.0).u64(conf_ver),
        }
        .seal(crc32fast::hash)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = Reader::open("lifecycle", LIFECYCLE_VERSION, bytes, crc32fast::hash)?;
        let peer = reader.u64()?;
        let peer = (peer != 0).then_some(PeerId(peer));
        let next_peer = reader.u64()?.into();
        let birth = match reader.u8()? {
            1 => Birth::Bootstrap,
            2 => Birth::Message,
            3 => Birth::Split {
                parent: reader.u64()?.into(),
                parent_peer: reader.u64()?.into(),
                index: reader.u64()?.into(),
            },
            4 if version >= 2 => Birth::Invited(Invitation {
                by: reader.u64()?.into(),
                store: reader.u64()?.into(),
                conf_ver: reader.u64()?,
            }),
            other => return Err(reader.impossible("birth", other.into())),
        };
        reader.finish()?;
        Ok(Self { peer, next_peer, birth })
    }
}

/// A store's identity, written at the end of its bootstrap (D14), and once more when its open cluster gets a kind
/// (T21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdent {
    /// The cluster that the store belongs to.
    pub cluster: ClusterId,
    /// The store.
    pub store: StoreId,
    /// The instance id of its disk.
    pub instance: InstanceId,
    /// The kind of the cluster, as far as the store knows it.
    pub kind: ClusterKind,
}

impl StoreIdent {
    /// S's copy of this ident. It names no kind, so the decision of a kind is one write to L.
    #[must_use]
    pub fn copy_for_state(self) -> Self {
        Self { kind: ClusterKind::Raw, ..self }
    }

    /// The record's bytes: version, cluster, store, instance, in version 2 the kind, checksum.
    pub fn encode(&self) -> Vec<u8> {
        let begin = |version| Writer::record(version).u64(self.cluster.0).u64(self.store.0).u64(self.instance.0);
        match self.kind {
            ClusterKind::Raw => begin(LOG_FORMAT_VERSION),
            kind => begin(IDENT_VERSION).kind(kind),
        }
        .seal(crc32fast::hash)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = Reader::open("store ident", IDENT_VERSION, bytes, crc32fast::hash)?;
        let cluster = reader.u64()?.into();
        let store = reader.u64()?.into();
        let instance = reader.u64()?.into();
        let kind = if version == IDENT_VERSION { reader.kind()? } else { ClusterKind::Raw };
        reader.finish()?;
        Ok(Self { cluster, store, instance, kind })
    }
}

/// The last state that the store got from the coordinator. If the coordinator's disk is lost, a new coordinator is made
/// from these records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    /// The bounds of the ids and timestamps that the coordinator gives before it sends the next bounds.
    pub bounds: Bounds,
    /// The store's state.
    pub state: StoreState,
}

impl HeartbeatAnswer {
    /// The record's bytes: version, id bound, timestamp bound, state (0 up, 1 offline, 2 removed), checksum.
    pub fn encode(&self) -> Vec<u8> {
        Writer::record(LOG_FORMAT_VERSION)
            .u64(self.bounds.ids)
            .u64(self.bounds.timestamps_ms)
            .u8(self.state as u8)
            .seal(crc32fast::hash)
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("told", LOG_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let bounds = Bounds { ids: reader.u64()?, timestamps_ms: reader.u64()? };
        let state = reader.u8()?;
        let state = StoreState::from_number(state).ok_or_else(|| reader.impossible("state", state.into()))?;
        reader.finish()?;
        Ok(Self { bounds, state })
    }
}

/// A membership list as a record: version, the membership list's bytes behind their length, checksum.
pub fn encode_membership_list(membership: &[u8]) -> Vec<u8> {
    Writer::record(LOG_FORMAT_VERSION).bytes(membership).seal(crc32fast::hash)
}

/// Reads what [`encode_membership_list`] wrote.
pub fn decode_membership_list(bytes: &[u8]) -> Result<Bytes, DecodeError> {
    let (_, mut reader) = Reader::open("membership list", LOG_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let membership = Bytes::copy_from_slice(reader.bytes()?);
    reader.finish()?;
    Ok(membership)
}
