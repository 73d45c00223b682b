//! How a store comes to be a member of its cluster, at its first start or at the next one that gets that far.

use std::path::Path;
use std::time::Duration;

use client::{Layout, PdClient};
use engine::StoreIdent;
use proto::metapb;
use slog::{Logger, info};
use store::Engines;
use types::{ClusterId, RegionDescriptor};

use super::error::NodeError;
use super::{founding, intent};
use crate::status::Starting;

/// What a fresh store waits for.
const ENOUGH_STORES: &str = "the store waits until enough stores have joined the cluster";

/// How long a fresh store waits before it asks again for its first regions.
const LAYOUT_PAUSE: Duration = Duration::from_millis(100);

/// Questions between two lines in the log.
const LAYOUT_QUESTIONS_PER_LINE: u32 = 100;

/// The store as the placement driver shall know it, with the id of `ident`.
pub(super) struct Description {
    /// All but the id.
    pub(super) store: metapb::Store,
}

impl Description {
    pub(super) fn of(&self, ident: StoreIdent) -> metapb::Store {
        metapb::Store { id: ident.store.0, ..self.store.clone() }
    }
}

/// Makes the store a member: gives an empty one its identity and its first regions, and registers it.
///
/// Safe to be interrupted anywhere: the id and the instance are written down before the placement driver hears of
/// them, and what was told is told again.
pub(super) async fn join(
    data_dir: &Path,
    engines: &Engines,
    pd: &PdClient,
    description: &Description,
    starting: &Starting,
    logger: &Logger,
) -> Result<StoreIdent, NodeError> {
    starting.wait_for(ENOUGH_STORES);
    let made = store::bootstrapped(engines)?;
    let ident = match made {
        Some(ident) => ident,
        None => intend(data_dir, pd).await?,
    };
    if ident.cluster != pd.cluster_id() {
        return Err(other_cluster(data_dir, ident, pd.cluster_id()));
    }
    fail_point!("join-intended");
    let store = description.of(ident);
    let first = if made.is_none() {
        founding::register(data_dir, pd, ident, &store, logger).await?
    } else {
        pd.put_store(&store).await?;
        None
    };
    fail_point!("join-registered");
    if made.is_none() {
        let regions = match first {
            Some(first) => vec![first],
            None => first_regions(pd, ident, starting, logger).await?,
        };
        bootstrap(engines, ident, regions, logger).await?;
    }
    fail_point!("join-bootstrapped");
    if intent::read(data_dir)?.is_some() {
        confirm(pd, ident).await?;
        fail_point!("join-confirmed");
        intent::remove(data_dir)?;
        fail_point!("join-intent-removed");
    }
    Ok(ident)
}

/// The placement driver is not the one of this store's cluster.
pub(super) fn other_cluster(data_dir: &Path, ident: StoreIdent, expected: ClusterId) -> NodeError {
    NodeError::OtherCluster { data_dir: data_dir.display().to_string(), found: ident.cluster.0, expected: expected.0 }
}

/// Who this store will be: what it set out to be before a crash, or somebody new.
async fn intend(data_dir: &Path, pd: &PdClient) -> Result<StoreIdent, NodeError> {
    if let Some(ident) = intent::read(data_dir)? {
        return Ok(ident);
    }
    let ident = StoreIdent {
        cluster: pd.cluster_id(),
        store: pd.alloc_id().await?.into(),
        instance: runtime::clock::entropy_seed().into(),
    };
    fail_point!("join-id-given");
    intent::write(data_dir, ident)?;
    Ok(ident)
}

/// The regions that our coordinator gives a fresh store. Another placement driver gives none: it moves some here once the
/// store serves.
async fn first_regions(
    pd: &PdClient,
    ident: StoreIdent,
    starting: &Starting,
    logger: &Logger,
) -> Result<Vec<RegionDescriptor>, NodeError> {
    let (mut asked, mut told) = (0, None);
    loop {
        let (joined, needed) = match pd.get_layout(ident.store, ident.instance).await {
            Ok(Layout::Ready(regions)) => return Ok(regions),
            Ok(Layout::Waiting { joined, expected }) => (joined, expected),
            Err(error) if error.is_unimplemented() => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        if asked % LAYOUT_QUESTIONS_PER_LINE == 0 || told != Some(joined) {
            if needed > 0 {
                starting.wait_for(format!("{ENOUGH_STORES}: {joined} of {needed}"));
            }
            info!(logger, "waiting for enough stores to join the cluster";
                "store_id" => ident.store.0, "joined" => joined, "needed" => needed);
        }
        told = Some(joined);
        asked += 1;
        tokio::time::sleep(LAYOUT_PAUSE).await;
    }
}

async fn bootstrap(
    engines: &Engines,
    ident: StoreIdent,
    regions: Vec<RegionDescriptor>,
    logger: &Logger,
) -> Result<(), NodeError> {
    info!(logger, "the store gets its first regions"; "store_id" => ident.store.0, "regions" => regions.len());
    let engines = engines.clone();
    let made = tokio::task::spawn_blocking(move || store::bootstrap(&engines, ident, &regions));
    made.await.expect("a bootstrap does not panic")?;
    Ok(())
}

/// Tells our coordinator that the store is made. Another placement driver need not know.
async fn confirm(pd: &PdClient, ident: StoreIdent) -> Result<(), NodeError> {
    match pd.confirm_bootstrap(ident.store, ident.instance).await {
        Err(error) if !error.is_unimplemented() => Err(error.into()),
        _ => Ok(()),
    }
}
