//! Which region has a key.
