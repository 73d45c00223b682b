//! A store's first start: its identity and its first regions. A crash is harmless at each step (D14).
//!
//! The order is: one batch of the state engine, a flush fence, one synced batch of the log engine that ends with the
//! ident. If the log engine has no ident, the next start begins again. If it has one, the store is complete.

pub mod layout;

use bytes::Bytes;
use engine::{ApplyState, Durability, Family, IterRange, LogBatch, LogOp, StateBatch, StoreIdent, WriterId, meta};
use types::system::check_birth;
use types::{ColumnFamily, KeyRange, PeerId, RegionDescriptor, RegionId, Round, StoreId, planted};

use crate::disk::{flush_fence, read_round};
use crate::env::Engines;
use crate::error::StoreError;
use crate::lifecycle::birth_records;

/// The store's identity, if it is bootstrapped.
///
/// # Errors
/// The log engine's.
pub fn bootstrapped(engines: &Engines) -> Result<Option<StoreIdent>, StoreError> {
    Ok(engines.log.ident()?)
}

/// Checks that the state engine belongs to the store whose identity the log engine has.
///
/// # Errors
/// [`StoreError::MissingFolder`] if the state engine is empty, [`StoreError::Ident`] if it is that of another store,
/// and the engine's own.
pub fn check_state_engine(engines: &Engines, ident: StoreIdent) -> Result<(), StoreError> {
    let name =
        |ident: StoreIdent| format!("store {} of cluster {} (instance {})", ident.store, ident.cluster, ident.instance);
    match meta::read_ident(&*engines.state)? {
        Some(copy) if copy == ident.copy_for_state() => Ok(()),
        Some(copy) => Err(StoreError::Ident {
            cause: format!("the log directory belongs to {}, the state directory to {}", name(ident), name(copy)),
        }),
        None => Err(StoreError::MissingFolder {
            cause: format!("the state directory is empty, but the log directory holds {}", name(ident)),
        }),
    }
}

/// Gives an empty store its identity and its first regions; each region must have a peer on this store.
///
/// `ident.instance` must be drawn at random for this call. Durable when it returns. Crashing in it leaves a store that
/// is not bootstrapped; calling it again is then right, also with other regions.
///
/// # Errors
/// [`StoreError::Ident`] when the store is bootstrapped already. [`StoreError::MissingFolder`] when its state engine
/// holds data that no bootstrap left: then the log directory is missing, and starting anew would forget what the store
/// had promised.
pub fn bootstrap(engines: &Engines, ident: StoreIdent, regions: &[RegionDescriptor]) -> Result<(), StoreError> {
    make(engines, ident, regions, Content::Nothing)
}

/// [`bootstrap`] of a store whose regions hold data from the beginning: keys and values of column family `default`.
/// They are there with the regions or not at all, and take the place of what an interrupted call left.
///
/// # Errors
/// As [`bootstrap`].
pub fn bootstrap_holding(
    engines: &Engines,
    ident: StoreIdent,
    regions: &[RegionDescriptor],
    data: &[(Bytes, Bytes)],
) -> Result<(), StoreError> {
    make(engines, ident, regions, Content::Data(data))
}

/// [`bootstrap`] of the store that founds a cluster with a hosted coordinator. One of the regions is the system region.
/// Its first records and the store's membership list are there with the regions, or not at all (C3).
///
/// # Errors
/// As [`bootstrap`]; [`StoreError::SystemRegion`] unless the regions have exactly one system region, which
/// [`check_birth`] accepts.
pub fn bootstrap_system(
    engines: &Engines,
    ident: StoreIdent,
    regions: &[RegionDescriptor],
    records: &[(Bytes, Bytes)],
    membership: Bytes,
) -> Result<(), StoreError> {
    let mut found = regions.iter().filter(|region| region.is_system());
    let (Some(system), None) = (found.next(), found.next()) else {
        return Err(StoreError::SystemRegion { cause: "a new cluster needs exactly one system region".to_owned() });
    };
    check_birth(system, records).map_err(|cause| StoreError::SystemRegion { cause })?;
    make(engines, ident, regions, Content::System { region: system.id, records, membership: &membership })
}

/// The store's membership list, as [`bootstrap_system`] or [`remember_roster`](crate::StoreHandle::remember_roster)
/// got it last.
///
/// # Errors
/// The log engine's.
pub fn stored_membership_list(engines: &Engines) -> Result<Option<Bytes>, StoreError> {
    Ok(engines.log.membership_list()?)
}

/// What a new store holds beside its regions.
#[derive(Clone, Copy)]
enum Content<'a> {
    Nothing,
    /// Keys and values of the column family `default`.
    Data(&'a [(Bytes, Bytes)]),
    System {
        region: RegionId,
        records: &'a [(Bytes, Bytes)],
        membership: &'a Bytes,
    },
}

fn make(
    engines: &Engines,
    ident: StoreIdent,
    regions: &[RegionDescriptor],
    content: Content<'_>,
) -> Result<(), StoreError> {
    if let Some(found) = engines.log.ident()? {
        let cause = format!("the store is bootstrapped already, as store {} of cluster {}", found.store, found.cluster);
        return Err(StoreError::Ident { cause });
    }
    let peers = own_peers(ident.store, regions)?;
    refuse_foreign_state(engines, matches!(content, Content::Data(_)))?;
    let mut log_batch = LogBatch::default();
    for (region, peer) in regions.iter().zip(peers) {
        log_batch.ops.extend(birth_records(region, peer));
    }
    if let Content::System { membership, .. } = content {
        // Before both writes: an earlier release must open no store with a system peer (C1).
        engines.log.raise_format()?;
        log_batch.ops.push(LogOp::PutMembershipList(membership.clone()));
    }
    // Last: a log that has the identity has all other records too (D14).
    log_batch.ops.push(LogOp::PutIdent(ident));
    let round = write_state(engines, ident, regions, content)?;
    fail_point!("bootstrap-state-written");
    if !planted!("bootstrap-unfenced") {
        flush_fence(&*engines.state, &[(WriterId::Bootstrap, round)])?;
    }
    fail_point!("bootstrap-fenced");
    // After the flush fence: with the identity in L the store counts as complete, so S must keep its regions from then
    // on (D14).
    engines.log.write(log_batch, Durability::Synced)?;
    fail_point!("bootstrap-log-written");
    Ok(())
}

fn own_peers(store: StoreId, regions: &[RegionDescriptor]) -> Result<Vec<PeerId>, StoreError> {
    let peer = |region: &RegionDescriptor| {
        let cause = || StoreError::Restore {
            region: region.id,
            cause: format!("the layout gives it no peer on store {store}"),
        };
        region.peer_on(store).map(|peer| peer.id).ok_or_else(cause)
    };
    regions.iter().map(peer).collect()
}

/// Without an ident in L, S may hold nothing but what an interrupted bootstrap left: regions that have applied nothing,
/// and where regions begin with data, data.
fn refuse_foreign_state(engines: &Engines, with_data: bool) -> Result<(), StoreError> {
    let used = |cause: String| Err(StoreError::MissingFolder { cause });
    for region in meta::read_regions(&*engines.state)? {
        if region.apply_state != ApplyState::BORN {
            let id = region.descriptor.id;
            return used(format!("the log directory is empty, but the state directory holds data of region {id}"));
        }
    }
    let is_left_over = |family| family == Family::Meta || with_data && family == ColumnFamily::Default.into();
    for family in Family::ALL.into_iter().filter(|family| !is_left_over(*family)) {
        let mut iter = engines.state.iter(family, IterRange::new(KeyRange::all()))?;
        if iter.seek_to_first()? {
            return used("the log directory is empty, but the state directory holds user data".to_owned());
        }
    }
    Ok(())
}

fn write_state(
    engines: &Engines,
    ident: StoreIdent,
    regions: &[RegionDescriptor],
    content: Content<'_>,
) -> Result<Round, StoreError> {
    let round = read_round(&*engines.state, WriterId::Bootstrap)?.next();
    let mut batch = StateBatch::default();
    for left_over in meta::read_regions(&*engines.state)? {
        meta::delete_region(&mut batch, left_over.descriptor.id);
        if left_over.descriptor.is_system() {
            meta::replace_records(&mut batch, left_over.descriptor.id, &[]);
        }
    }
    for descriptor in regions {
        let apply_state = ApplyState::BORN;
        meta::put_region(&mut batch, &meta::RegionState { descriptor: descriptor.clone(), apply_state });
    }
    match content {
        Content::Nothing => {}
        Content::Data(data) => {
            batch.delete_range(ColumnFamily::Default, KeyRange::all());
            data.iter().for_each(|(key, value)| batch.put(ColumnFamily::Default, key.clone(), value.clone()));
        }
        Content::System { region, records, .. } => meta::replace_records(&mut batch, region, records),
    }
    batch.put(Family::Meta, meta::ident_key(), ident.copy_for_state().encode());
    batch.set_round(WriterId::Bootstrap, round);
    engines.state.write(&batch)?;
    Ok(round)
}
