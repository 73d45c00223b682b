//! Measures what takes a store's disk space, for `ctl du`.
//!
//! Region sizes do not tell which application fills a disk, because regions do not follow prefixes. For example,
//! `ctl du` asks each store for the space below `shop/`. The store seeks from one sub-prefix to the next, and asks the
//! engine for the size of each. Such a pass over the keys is a *walk*. A walk reads the state engine directly, and so
//! wakes no hibernating region.
//!
//! `walk` has the loops, and `walker` keeps them from taking the time of requests.

mod walk;
mod walker;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use client::admin::Borders;
use overview::answers::HexBytes;
use overview::usage::{StoreUsage, Usage};
use region::Role;
use runtime::clock::{SystemWallClock, WallClock};
use store::StoreHandle;

use walk::Walk;
pub use walker::{Pace, WalkError, Walker};

/// The store's own files lie at most so many folders below its data directory.
const MAX_DEPTH: usize = 4;

/// Estimates the space below a prefix, and measures the data directory. With `is_exact`, also counts the keys of the
/// regions that the store leads. Blocks.
///
/// # Errors
/// When the engine fails, or the caller leaves.
pub fn measure(
    store: &StoreHandle,
    data_dir: &Path,
    prefix: &[u8],
    is_exact: bool,
    pace: &mut Pace,
) -> Result<Usage, WalkError> {
    let state = &*store.engines().state;
    // List the led regions before the walk. All stores then do it at about the same moment, so that few regions are
    // counted twice or not at all.
    let mut led = if is_exact { store.regions() } else { Vec::new() };
    led.retain(|view| view.role == Role::Leader && !view.descriptor.is_system());
    let mut walk = Walk::new(store.kind(), prefix, pace);
    walk.estimate(state)?;
    let wanted = Borders::of(store.kind()).stored_range(types::KeyRange::prefix(prefix));
    let mut counted = Vec::new();
    for view in led {
        let part = view.descriptor.range.intersect(&wanted);
        if part.is_empty() {
            continue;
        }
        let snapshot = state.snapshot();
        // Check after the snapshot that the region is still here. The keys of a removed replica may be deleted already,
        // and its range must then not be reported as counted.
        if store.region(view.descriptor.id).is_some_and(|now| now.descriptor.range.encloses(&part)) {
            counted.push([&part.start, &part.end].map(|border| HexBytes(walk.borders.plain(border.clone()))));
        }
        walk.count(&*snapshot, &part, state.has_ends().then(|| SystemWallClock.unix_ms()))?;
    }
    Ok(Usage::sum(vec![Usage { counted, stores: vec![directory(store, data_dir)], ..walk.finish() }]))
}

fn directory(store: &StoreHandle, data_dir: &Path) -> StoreUsage {
    let engines = store.engines();
    let state = engines.state.statistics();
    let mut usage = StoreUsage {
        store_id: store.ident().store.0,
        data_bytes: state.disk_bytes.saturating_sub(state.blob_garbage_bytes),
        garbage_bytes: state.blob_garbage_bytes,
        log_bytes: engines.log.statistics().disk_bytes,
        reserve_bytes: engines.disk.reserved(),
        ..StoreUsage::default()
    };
    let snapshots = data_dir.join("snapshots");
    let mut folders = vec![(data_dir.to_owned(), 0)];
    while let Some((folder, depth)) = folders.pop() {
        for path in folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()) {
            // An engine's folder may be a link to another disk. A compaction may delete a file at any moment.
            let Ok(file) = (if depth == 0 { path.metadata() } else { path.symlink_metadata() }) else { continue };
            if file.is_file() {
                let allocated = file.blocks() * 512;
                usage.directory_bytes += allocated;
                usage.preallocated_bytes += allocated.saturating_sub(file.len());
                usage.snapshot_bytes += if path.starts_with(&snapshots) { file.len() } else { 0 };
            } else if file.is_dir() && depth < MAX_DEPTH {
                folders.push((path, depth + 1));
            }
        }
    }
    usage
}
