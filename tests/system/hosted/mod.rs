//! Servers that host their coordinator: how they become a cluster, and what clients see while one of them is away. The move of a
//! single coordinator is in `moves`.
//!
//! Reading order: [`founding`], [`turns`], [`clients`].

mod clients;
mod founding;
mod turns;
