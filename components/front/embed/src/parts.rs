//! The crates on which this one stands, for programs that go below the facade: by a [`Network`](crate::Network) of
//! their own, [`Store::handle`](crate::Store::handle) or [`Config::store_config`](crate::Config::store_config).
//!
//! Everything that a signature names has a path here. Unlike the rest, these crates promise nothing: names and fields
//! change with every version.

pub use {
    apply, backup, bytes, coordinator, engine, engine_rocks, folders, layer, lease, metadata, node, observe, placement,
    proto, region, routes, runtime, slog, snapshot, store, txn, types,
};
