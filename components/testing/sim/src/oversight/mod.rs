//! The checkers that look into the processes while a run goes on.

pub(crate) mod health;
pub(crate) mod scheduling;
