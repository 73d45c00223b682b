//! What the tests of several crates share: [`wait`] for conditions, and [`ports`] that stay free over a restart.
//!
//! Only tests depend on this crate. It knows no other crate of the workspace, so an edit never rebuilds it.

pub mod ports;
pub mod wait;
