//! The parts that all HTTP paths share: the guard against foreign web pages, and the type of errors.

pub mod error;
pub mod guard;
