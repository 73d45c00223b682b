//! The parts of one store, put together.
//!
//! Each part holds the earlier parts that it uses, and no part holds a later one. So the store closes its engines when
//! the last handle and the last worker are gone.

mod supervisor;

use std::sync::Arc;

use crate::disk::{DiskWatch, Instances, NearQuotas, Watermark};
use crate::env::Env;
use crate::error::StoreError;
use crate::expiry::Expiry;
use crate::layers::Layers;
use crate::lifecycle::{Claims, Lifecycle};
use crate::liveness::Liveness;
use crate::notices::Notices;
use crate::passes::Passes;
use crate::peer::Router;
use crate::reads::Reads;
use crate::regions::Regions;
use crate::repair::Repair;
use crate::snapshots::Snapshots;

pub(crate) use self::supervisor::Supervisor;

/// The list of a store's parts. Only the handle and the drivers keep the list; a worker takes from it the parts that it
/// uses.
#[derive(Clone)]
pub(crate) struct StoreParts {
    pub(crate) env: Arc<Env>,
    pub(crate) regions: Arc<Regions>,
    pub(crate) router: Arc<Router>,
    pub(crate) repair: Arc<Repair>,
    pub(crate) expiry: Arc<Expiry>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) disk: Arc<DiskWatch>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) instances: Arc<Instances>,
    pub(crate) near_quotas: Arc<NearQuotas>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) passes: Arc<Passes>,
    pub(crate) layers: Arc<Layers>,
    pub(crate) notices: Arc<Notices>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) supervisor: Arc<Supervisor>,
}

impl StoreParts {
    /// The parts of a store without peers. `claims` and `next_snapshot` come from the restart, which has found the log
    /// synced up to `opened_at`.
    pub(crate) fn new(env: Env, claims: Claims, next_snapshot: u64, opened_at: u64) -> Result<Self, StoreError> {
        let env = Arc::new(env);
        let regions = Arc::new(Regions::new(&env));
        let router = Arc::new(Router::new(&env, &regions));
        let repair = Arc::new(Repair::new(&env, &regions, &router));
        let expiry = Arc::new(Expiry::new(&env, &regions)?);
        let liveness = Arc::new(Liveness::new(&env, &regions, &router, &expiry, opened_at));
        let disk = Arc::new(DiskWatch::new(&env, &liveness));
        let watermark = Arc::new(Watermark::new(env.config.max_deferred_deletions));
        let instances = Arc::new(Instances::new(env.engines.log.instances()?));
        let snapshots = Arc::new(Snapshots::new(&env, &router, &repair, &expiry, &disk, next_snapshot));
        let reads = Arc::new(Reads::new(&env, &regions, &router, &repair, &expiry, &watermark, &disk));
        let passes = Passes::new(&env, &regions, &router, &expiry, &reads);
        let layers = Layers::new(&env, &regions, &router, &reads);
        let notices = Notices::new(&env, &regions, &liveness, &reads);
        let lifecycle = Arc::new(Lifecycle::new(&env, &regions, &router, &liveness, &watermark, &snapshots, claims)?);
        let supervisor = Arc::new(Supervisor::new(&env, &router, &reads, &layers));
        Ok(Self {
            env,
            regions,
            router,
            repair,
            expiry,
            liveness,
            disk,
            watermark,
            instances,
            near_quotas: Arc::default(),
            snapshots,
            reads,
            passes,
            layers,
            notices,
            lifecycle,
            supervisor,
        })
    }
}
