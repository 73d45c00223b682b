//! A coordinator in a process of its own, or pd-server, as a recovery asks it.

use std::time::Duration;

use bytes::Bytes;
use client::admin::AskError;
use client::http::Method;
use client::{PdClient, PdError};
use coordinator::recovery::{Directory, Listed};
use futures::future::BoxFuture;
use proto::metapb;
use tokio::sync::OnceCell;
use types::{KeyRange, RegionDescriptor, SafePoints, StoreId};

use crate::ctl::{AdminClient, CtlArgs, data};

/// The barriers of stores, backups and holds have names with this beginning.
const OUR_BARRIERS: &str = "raftyard-";
const PAGE_REGIONS: u32 = 1024;
/// The longest wait for one call. The driver repeats each call, and a coordinator that is lost too must be reported
/// soon.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Connects at the first call. Stores that host their coordinator need none.
pub(super) struct Outside {
    args: CtlArgs,
    cluster: AdminClient,
    pd: OnceCell<PdClient>,
}

impl Outside {
    pub(super) fn new(args: &CtlArgs, cluster: &AdminClient) -> Self {
        Self { args: args.clone(), cluster: cluster.with_timeout(TIMEOUT), pd: OnceCell::new() }
    }

    async fn pd(&self) -> Result<&PdClient, String> {
        self.pd.get_or_try_init(|| data::connect(&self.args, TIMEOUT)).await.map_err(words)
    }
}

impl Directory for Outside {
    fn stores(&self) -> BoxFuture<'_, Result<Vec<Listed>, String>> {
        let list = |store: metapb::Store| Listed {
            store: store.id.into(),
            is_removed: store.state() == metapb::StoreState::Tombstone,
            address: store.address,
        };
        Box::pin(async move {
            // That release would refuse to give up the failed stores, and only after their ban.
            let told = self.cluster.pd(Method::Get, "/version", None).await.unwrap_or_default();
            if let Some(version) = told["version"].as_str().filter(|version| version.starts_with("0.1.")) {
                return Err(format!(
                    "the coordinator has version {version}, which knows no recovery: upgrade it first"
                ));
            }
            Ok(self.pd().await?.list_stores(false).await.map_err(words)?.into_iter().map(list).collect())
        })
    }

    fn routes_from(&self, key: Bytes) -> BoxFuture<'_, Result<Vec<RegionDescriptor>, String>> {
        Box::pin(async move {
            let routes = self.pd().await?.scan_regions(&KeyRange::new(key, ""), PAGE_REGIONS).await.map_err(words)?;
            Ok(routes.into_iter().map(|route| route.descriptor).collect())
        })
    }

    fn allocate_ids(&self, count: u32) -> BoxFuture<'_, Result<Vec<u64>, String>> {
        Box::pin(async move {
            let pd = self.pd().await?;
            match pd.alloc_ids(count).await {
                // Some versions of pd-server know no batches.
                Err(PdError::Answer { .. }) => futures::future::try_join_all((0..count).map(|_| pd.alloc_id())).await,
                batch => batch.map(Vec::from_iter),
            }
            .map_err(words)
        })
    }

    fn ban(&self, store: StoreId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match self.cluster.pd(Method::Delete, &format!("/store/{store}?force=true&banned=true"), None).await {
                Ok(_) | Err(AskError::Refused { status: 404 | 410, .. }) => Ok(()),
                Err(error) => Err(words(error)),
            }
        })
    }

    /// For pd-server and for earlier releases. The barriers of other programs stay.
    fn end_history(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async move {
            let pd = self.pd().await?;
            let now = pd.timestamps(1).await.map_err(words)?;
            let barriers = self.cluster.gc_state().await.map_err(words)?.barriers();
            for barrier in barriers.into_iter().filter(|barrier| barrier.name.starts_with(OUR_BARRIERS)) {
                pd.set_barrier(&barrier.name.into(), now, Duration::ZERO).await.map_err(words)?;
            }
            pd.advance_safe_points(SafePoints { txn: now, ..SafePoints::default() }).await.map_err(words)?;
            // A new question: pd-server v8.5 accepts the target, and still tells the stores only its GC safe point.
            Ok(pd.safe_points().await.map_err(words)?.txn >= now)
        })
    }
}

fn words(error: impl ToString) -> String {
    error.to_string()
}
