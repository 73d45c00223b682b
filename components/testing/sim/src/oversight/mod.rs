//! The checkers and the people that look into the processes while a run goes on.

pub(crate) mod health;
mod move_in;
pub(crate) mod scheduling;
pub(crate) mod space;
pub(crate) mod system;
