//! Servers that host their coordinator: how they become a cluster, and what clients see while one of them is away. The
//! move of a single coordinator is in `moves`.
//!
//! Reading order: [`first_use`], [`founding`], [`turns`], [`clients`], [`addresses`], [`rebuilds`].

mod addresses;
mod clients;
mod first_use;
mod founding;
mod rebuilds;
mod turns;
