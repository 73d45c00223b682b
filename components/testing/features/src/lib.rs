//! A crate without code, for `make run` and `make test CRATE=…`.
//!
//! Cargo unites the features of the packages that a command selects. So `cargo test -p raftyard-region` would build all
//! of the crate's dependencies a second time, with fewer features. This crate asks for every feature that the tests of
//! the workspace ask for. With `-p raftyard-features` beside it, one crate's tests use what `cargo test --workspace`
//! has built. A test in `tools` compares the two.
