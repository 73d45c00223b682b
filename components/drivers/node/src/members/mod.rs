//! Static mode: a fixed set of stores that form a cluster without a coordinator.
//!
//! The members do the coordinator's work themselves. Each creates the same first regions from its [`MemberConfig`].
//! They remember each other's disks ([`member`]), and take ids for new regions from a counter in the first region
//! ([`ids`]).
//!
//! Members that ask for `replicas` begin in the same way. Then they close the counter, and a hosted coordinator takes
//! over ([`Coordination`]). From then on the membership list says who the members are.
//!
//! Invariants:
//! - A member is its disk. If a member returns with another disk, the other members refuse it for good (D14).
//! - Members that were created with different cluster ids, layers, members or split keys do not form a cluster
//!   ([`agreement`]).
//! - A store takes messages only from disks that it remembers ([`sealed`]).
//! - No id is given twice.

pub mod agreement;
mod any_layer;
mod config;
mod coordination;
pub mod ids;
pub mod member;
mod network;
pub mod sealed;
mod status;
mod upgrades;

pub(crate) use any_layer::AnyHost;
pub use any_layer::AnyLayer;
pub use config::MemberConfig;
pub use coordination::Coordination;
pub use ids::IdAllocator;
pub use member::Member;
pub(crate) use network::SealingOutbox;
pub use network::{AskResponder, Network};
pub use sealed::Sealed;
pub(crate) use status::MemberStatus;
pub use status::OnFailure;
pub use upgrades::RecordUpgrade;
