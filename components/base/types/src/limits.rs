//! Bounds that every layer agrees on. What an operator may tune is in the configuration; these are fixed.

/// Longest user key, in bytes. RocksDB takes more, but descriptors carry keys.
pub const MAX_KEY_BYTES: usize = 16 << 10;

/// Largest raft entry, in bytes, unless a setting says otherwise.
pub const MAX_ENTRY_BYTES: usize = 8 << 20;

/// Most bytes of entries in one message between stores, under any settings. Every release carries messages of 32 MiB;
/// the rest is for the message's addresses.
pub const MAX_APPEND_BYTES: usize = (32 << 20) - 1024;

/// Largest value, in bytes: an entry has space for it beside a short key.
pub const MAX_VALUE_BYTES: usize = MAX_ENTRY_BYTES - 1024;

/// Most operations in one batch. Some of TiKV's clients send all keys of a region at once, so usually the entry is full
/// earlier.
pub const MAX_BATCH_OPERATIONS: usize = 512 << 10;

/// Most guards of one batch. Each costs every replica a read, while other writes wait.
pub const MAX_BATCH_GUARDS: usize = 1024;

/// Most key-value pairs that one scan may ask for.
pub const MAX_SCAN_PAIRS: u32 = 10_240;

/// Index and term at which the log of a region that was born by bootstrap or split begins, so that an empty
/// new peer needs a snapshot.
pub const INITIAL_LOG_INDEX: u64 = 5;

/// See [`INITIAL_LOG_INDEX`].
pub const INITIAL_LOG_TERM: u64 = 5;

/// The free bytes that a store needs for each byte of an incoming snapshot. If the snapshot lies over old data or
/// tombstones, a compaction rewrites it as a whole.
pub const SPACE_PER_SNAPSHOT_BYTE: u64 = 2;

/// Most new regions of one split.
pub const MAX_SPLIT_REGIONS: usize = 256;
