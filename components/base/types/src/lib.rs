//! Types that every crate uses: ids, epochs, key ranges, region descriptors, requests and their errors.
//!
//! Invariants: every id, index and term is a newtype. This crate does no IO, reads no clock, draws no random number,
//! and depends on no other crate of the workspace.
//!
//! Reading order: [`id`], [`range`], [`descriptor`], [`epoch`] with [`split`], [`membership`] and [`merge`], which
//! change it, [`range_changes`], [`request`], [`error`], [`reserved`], [`system`], [`store_state`] and [`bounds`], then
//! the helpers.

pub mod backoff;
mod band;
pub mod bounds;
pub mod capacities;
pub mod causes;
pub mod codec;
pub mod column_family;
pub mod descriptor;
pub mod entry;
pub mod epoch;
pub mod error;
pub mod etcd_keys;
pub mod frozen_words;
pub mod groups;
pub mod hex;
pub mod id;
pub mod key_set;
pub mod kind;
pub mod level;
pub mod limits;
pub mod membership;
pub mod merge;
pub mod planted;
pub mod prefetch;
pub mod range;
pub mod range_changes;
pub mod recovery_fence;
pub mod remedy;
pub mod request;
pub mod reserved;
pub mod role;
mod safe_points;
pub mod seed;
pub mod split;
mod standby_fault;
pub mod store_state;
pub mod system;
pub mod time;
pub mod timestamp;
pub mod ttl;
pub mod units;
pub mod utf16;

pub use band::Band;
pub use bounds::Bounds;
pub use capacities::Capacities;
pub use column_family::ColumnFamily;
pub use descriptor::{Peer, PeerRole, RegionDescriptor};
pub use epoch::{CommandKind, RegionEpoch};
pub use error::{ErrorCode, ErrorKind, RequestError};
pub use groups::KeyGroups;
pub use id::{ClusterId, Generation, InstanceId, LogIndex, PeerId, ReadyNumber, RegionId, Round, StoreId, Term};
pub use key_set::KeySet;
pub use kind::{ClusterKind, LayerName};
pub use membership::{MemberChange, MemberChangeKind};
pub use merge::{End, EndedRegion, Freeze, FrozenRegion};
pub use range::{KeyRange, successor};
pub use range_changes::{Gap, RangeChanges};
pub use recovery_fence::RecoveryFences;
pub use remedy::Remedy;
pub use request::{CommandOutput, Growth, RequestHeader, Responder, WriteOutput, WriteResponder, WriteResult};
pub use role::{ClusterRole, RoleChange};
pub use safe_points::SafePoints;
pub use split::{NewRegion, NewRegionIds, SplitPlan, SplitRegions};
pub use standby_fault::StandbyFault;
pub use store_state::StoreState;
pub use system::{RecordChanges, Records};
pub use time::{Instant, Uptime};
pub use timestamp::Timestamp;
pub use ttl::Ttl;
