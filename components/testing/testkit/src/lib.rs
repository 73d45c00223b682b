//! What the tests of several crates share: [`wait`] for conditions, [`ports`] that stay free over a restart, and
//! [`park`] for futures that rest.
//!
//! Only tests depend on this crate. It knows no other crate of the workspace, so an edit never rebuilds it.

pub mod park;
pub mod ports;
pub mod wait;
