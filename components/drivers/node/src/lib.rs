//! A store as a member of a cluster.
