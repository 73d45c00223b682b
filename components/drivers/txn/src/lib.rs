//! Transactions as futures over a host and an oracle.
