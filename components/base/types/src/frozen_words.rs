//! The words in our own error messages by which code decides something.
//!
//! For example, a client may send a write again if the refusal begins with "request for cluster ", because the store
//! has then not begun the write. TiKV's protocol has no field for that, and released clients look for these words. So
//! the words are a part of the protocol, and never change. The rest of each message is free.
//!
//! The writer and the reader of such a message both take its words from here. Add nothing to this list: a new refusal
//! gets a field or a variant.

/// Stands in a coordinator's refusal of a store that a recovery has banned (U11).
pub const WAS_BANNED: &str = "was removed and banned by a recovery";
/// Ends a store's refusal of a connection from a banned store. The banned store then stops for good (U3).
pub const IS_BANNED: &str = "is banned: the cluster was recovered without it";

/// Begins each refusal for a lack of rights (J12).
pub const DENIED: &str = "permission denied: ";
/// Begins each refusal of a write below a prefix whose quota is used up.
#[doc(hidden)]
pub const QUOTA_EXCEEDED: &str = "quota exceeded: ";
/// The whole answer of a port with TLS to a client without it.
pub const SPEAK_TLS: &str = "this port speaks TLS alone: connect with an authority, a certificate and its key";

/// Begins a store's refusal of a client's request for another cluster. The store has not begun the request.
pub const REQUEST_FOR_CLUSTER: &str = "request for cluster ";
/// Begins such a refusal of a coordinator, as it does at TiKV's `pd-server`.
pub const MISMATCH_CLUSTER_ID: &str = "mismatch cluster id";
/// Begins a store's refusal of a connection from a store of another cluster. The id of the refusing store's cluster
/// follows, and then a comma.
pub const STORE_OF_CLUSTER: &str = "this store is of cluster ";

/// Stands in each refusal of a coordinator that does not lead. TiKV's clients look for these words too.
pub const NOT_LEADER: &str = "not leader";
/// The whole answer at a path of the coordinator, if the coordinator is a process of its own.
pub const NOT_HOSTED: &str = "this store does not host the coordinator: give the coordinator's address";
/// The whole answer at an HTTP path that this release does not have. A known path with an unknown id has another one.
pub const NO_PATH: &str = "no such path";
/// Stands in each text about an `upgrade finish` that has done only its first step.
pub const HAS_BEGUN: &str = "has begun, so no store can go back to an earlier release";

/// Begins the answer to a write that may or may not take effect.
pub const UNKNOWN_OUTCOME: &str = "outcome unknown";
/// Stands in the refusal of a call for a layer that the store does not run.
pub const HAS_NO_LAYER: &str = "has no layer";
/// Ends the refusal of a layer's request that only a later release knows.
pub const UNKNOWN_KIND: &str = "is unknown to this build";

/// Stands in the abort of a transaction whose pessimistic lock has expired, or was lost with its leader.
pub const LOCK_NOT_FOUND: &str = "PessimisticLockNotFound";
/// Stands in the refusal of a pessimistic lock for a transaction that is rolled back.
pub const LOCK_ROLLED_BACK: &str = "PessimisticLockRolledBack";
/// The whole refusal of a client's write at a standby cluster.
pub const STANDBY: &str = "RY-TXN-024: this cluster is a standby, and takes no writes: use the primary cluster";

/// What a user holds too many of, in a store's report to health (J19). Health chooses its advice by these names.
pub mod held {
    /// The watches of our own clients.
    pub const WATCHES: &str = "watches";
    /// The watches at the etcd port.
    pub const ETCD_WATCHES: &str = "etcd watches";
    /// The leases of the etcd port.
    pub const ETCD_LEASES: &str = "etcd leases";
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If this test fails, a released client or store would misread a message. Change the rest of that message instead.
    #[test]
    fn the_words_are_those_of_the_releases() {
        for (words, released) in [
            (WAS_BANNED, "was removed and banned by a recovery"),
            (IS_BANNED, "is banned: the cluster was recovered without it"),
            (DENIED, "permission denied: "),
            (QUOTA_EXCEEDED, "quota exceeded: "),
            (SPEAK_TLS, "this port speaks TLS alone: connect with an authority, a certificate and its key"),
            (REQUEST_FOR_CLUSTER, "request for cluster "),
            (MISMATCH_CLUSTER_ID, "mismatch cluster id"),
            (STORE_OF_CLUSTER, "this store is of cluster "),
            (NOT_LEADER, "not leader"),
            (NOT_HOSTED, "this store does not host the coordinator: give the coordinator's address"),
            (NO_PATH, "no such path"),
            (HAS_BEGUN, "has begun, so no store can go back to an earlier release"),
            (UNKNOWN_OUTCOME, "outcome unknown"),
            (HAS_NO_LAYER, "has no layer"),
            (UNKNOWN_KIND, "is unknown to this build"),
            (LOCK_NOT_FOUND, "PessimisticLockNotFound"),
            (LOCK_ROLLED_BACK, "PessimisticLockRolledBack"),
            (STANDBY, "RY-TXN-024: this cluster is a standby, and takes no writes: use the primary cluster"),
            (held::WATCHES, "watches"),
            (held::ETCD_WATCHES, "etcd watches"),
            (held::ETCD_LEASES, "etcd leases"),
        ] {
            assert_eq!(words, released);
        }
    }
}
