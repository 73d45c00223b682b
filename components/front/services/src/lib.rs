//! The path of a request through a server: the gRPC services of a store and of the coordinator (PD), and the etcd port.
//!
//! A store's handle takes commands and answers by callbacks, but clients speak TiKV's or etcd's protocol. This crate
//! lies between the two. For example, a `RawPut` arrives at the main port. This crate checks the caller's rights,
//! counts the request against the server's limits, passes a command to the store, and turns the outcome into the
//! message that TiKV's clients expect.
//!
//! The crate `server` puts these parts together, and is not optimised in the profile `dev`. A generic or `async`
//! function is compiled in its caller's crate. So `server` reaches the path of a request only by functions that are
//! neither generic nor `async`, which are compiled here with optimisation.
//!
//! Invariants:
//! - Invalid data from the network cause an error, never a crash.
//! - Everything that waits for a client or for the store has a bound.
//! - The store's own threads never wait for this crate.
//!
//! This crate must never decide what a region does. It sends requests to a store's handle and turns the answers into
//! messages.
//!
//! # The parts
//!
//! A module imports only from the modules above it in this table.
//!
//! | module | job |
//! |---|---|
//! | [`config`] | the settings of the services |
//! | [`port`] | serves routes at a port |
//! | [`failure`] | an error as gRPC or as HTTP |
//! | [`health`], [`access`] | gRPC's health check; who may make which request |
//! | [`activity`] | the slow log, and the samples of the load |
//! | [`kv`] | a store's gRPC services: raw and transactional requests, and their limits |
//! | [`notices`] | the stream of a watch of raw keys |
//! | [`pd`] | the coordinator's gRPC services |
//! | [`http`] | the guard and the errors of all HTTP paths |
//! | [`etcd`] | the etcd port: gRPC and the JSON gateway |
//! | [`usage`] | what takes a store's disk space |

pub mod access;
pub mod activity;
#[cfg(feature = "jemalloc")]
mod allocator;
pub mod config;
pub mod etcd;
pub mod failure;
pub mod health;
pub mod http;
pub mod kv;
pub mod notices;
pub mod pd;
pub mod port;
pub mod usage;
