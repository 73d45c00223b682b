//! The layer in a sandbox.
