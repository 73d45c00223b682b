//! Two searches for a hole in the rights: [`callers`] makes every call as every kind of caller, and [`random`] sends
//! random requests under random grants.
//!
//! Reading order: [`rules`], [`sources`], [`peer`], [`draw`], [`requests`], then the two searches.

#![allow(clippy::needless_update, reason = "`message!` does not know which fields a message has")]

/// A message whose other fields have their defaults.
macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $($path)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

mod callers;
mod draw;
mod etcd_requests;
#[path = "../../../../components/machines/rights/tests/model.rs"]
mod model;
mod peer;
mod random;
mod requests;
mod rules;
mod sources;
