//! The metrics of a coordinator.

use prometheus::{GaugeVec, Histogram, IntCounter, IntGauge, IntGaugeVec};
use types::StoreId;

use crate::label::{ByLabel, Label, labels};
use crate::registry::{Registry, Scope};

labels! {
    /// What is asked of a coordinator.
    CoordinatorRequest: "type" {
        /// Who the members are, and which cluster this is.
        Members = "members",
        /// Timestamps.
        Timestamp = "timestamp",
        /// An id.
        AllocId = "alloc_id",
        /// The first store of a cluster, or whether it had one.
        Bootstrap = "bootstrap",
        /// Stores and their addresses.
        Store = "store",
        /// Which region holds a key.
        Region = "region",
        /// A store's heartbeat.
        StoreHeartbeat = "store_heartbeat",
        /// A region's heartbeat.
        RegionHeartbeat = "region_heartbeat",
        /// Small values kept for others.
        MetaStorage = "meta_storage",
        /// Anything else.
        Other = "other",
    }
}

labels! {
    /// What becomes of operators.
    OperatorEvent: "event" {
        /// One was made.
        Created = "created",
        /// One ended as planned.
        Finished = "finished",
        /// One took too long.
        TimedOut = "timed_out",
        /// One became impossible, or people cancelled it.
        Cancelled = "cancelled",
        /// One made way for a more urgent one.
        Replaced = "replaced",
    }
}

labels! {
    /// What the coordinator thinks of a store.
    StoreCondition: "state" {
        /// Its heartbeats come.
        Up = "up",
        /// It was told to leave and is being emptied.
        Offline = "offline",
        /// They have been missing for a while.
        Disconnected = "disconnected",
        /// They have been missing for so long that its regions need replacing.
        Down = "down",
        /// It was removed.
        Tombstone = "tombstone",
    }
}

labels! {
    /// A part of the coordinator's disk.
    DiskPart: "type" {
        /// What the file system can hold.
        Capacity = "capacity",
        /// What is left of it for data.
        Available = "available",
    }
}

labels! {
    /// A scheduler.
    SchedulerLabel: "scheduler" {
        /// Balances the load.
        Load = "load",
        /// Balances the fill of the disks.
        Fill = "fill",
        /// Balances the numbers of leaders.
        Leaders = "leaders",
        /// Takes the leaders from slow stores.
        Slow = "slow",
        /// Takes the leaders from evicted stores.
        Evict = "evict",
    }
}

labels! {
    /// The state of a scheduler.
    SchedulerStateLabel: "state" {
        /// It has moves to make.
        Working = "working",
        /// It has no move to make.
        Resting = "resting",
        /// People have paused it.
        Paused = "paused",
        /// `schedule.halt-scheduling` is set.
        Halted = "halted",
        /// Too few regions have reported (C11).
        Unprepared = "unprepared",
    }
}

labels! {
    /// A score by which the schedulers compare stores (B1).
    StoreScore: "score" {
        /// Weighted requests a second, of the hot regions.
        Load = "load",
        /// The share of the disk that the regions take.
        Fill = "fill",
        /// The number of leaders.
        Leaders = "leaders",
    }
}

labels! {
    /// A reason for which the schedulers treat a store differently. A store may have several.
    StoreStatus: "status" {
        /// It is slow, and loses its leaders (B7).
        Slow = "slow",
        /// It was slow, and is not trusted yet.
        Recovering = "recovering",
        /// It is slow, as too many others are, and keeps its leaders.
        Overloaded = "overloaded",
        /// People have evicted its leaders.
        Evicted = "evicted",
        /// It is nearly full, and gives replicas away (B5).
        Shedding = "shedding",
    }
}

/// The coordinator's gauges for each store. Stores come and go, so their series have no handles.
#[derive(Clone)]
pub struct StoreGauges {
    scores: GaugeVec,
    statuses: IntGaugeVec,
}

impl StoreGauges {
    fn new(scope: &Scope) -> Self {
        Self {
            scores: scope.float_gauge_family(
                "pd_store_score",
                "A store's load, fill and leaders, as the schedulers compare them.",
                &["store", StoreScore::NAME],
            ),
            statuses: scope.gauge_family(
                "pd_store_status",
                "One while a store is slow, recovering, overloaded, evicted or shedding replicas.",
                &["store", StoreStatus::NAME],
            ),
        }
    }

    /// Sets a score of a store.
    pub fn set_score(&self, store: StoreId, score: StoreScore, value: f64) {
        self.scores.with_label_values(&[store.to_string().as_str(), score.value()]).set(value);
    }

    /// Says whether a store has a status.
    pub fn set_status(&self, store: StoreId, status: StoreStatus, has_status: bool) {
        self.statuses.with_label_values(&[store.to_string().as_str(), status.value()]).set(i64::from(has_status));
    }

    /// Removes the series of a store, if it has any.
    pub fn forget(&self, store: StoreId) {
        let store = store.to_string();
        // The only error is that the series does not exist.
        for score in StoreScore::ALL {
            let _ = self.scores.remove_label_values(&[store.as_str(), score.value()]);
        }
        for status in StoreStatus::ALL {
            let _ = self.statuses.remove_label_values(&[store.as_str(), status.value()]);
        }
    }

    /// Removes the series of all stores.
    pub fn forget_all(&self) {
        self.scores.reset();
        self.statuses.reset();
    }
}

/// The metrics of a coordinator.
#[derive(Clone)]
pub struct CoordinatorMetrics {
    /// From a request's arrival to its answer.
    pub request_duration: ByLabel<CoordinatorRequest, Histogram>,
    /// Requests that are not answered yet.
    pub in_flight: ByLabel<CoordinatorRequest, IntGauge>,
    /// Requests that failed.
    pub failures: ByLabel<CoordinatorRequest, IntCounter>,
    /// Timestamps handed out.
    pub timestamps: IntCounter,
    /// Writes of the bound that timestamps stay below (D16).
    pub timestamp_windows: IntCounter,
    /// Seconds by which the timestamps are ahead of the clock.
    pub timestamp_lead: IntGauge,
    /// Seconds from the GC safe point to the present; zero while there is none.
    pub gc_safe_point_age: IntGauge,
    /// The same of the transaction safe point.
    pub txn_safe_point_age: IntGauge,
    /// Barriers that have not expired.
    pub barriers: IntGauge,
    /// Seconds from the oldest of them to the present; zero without one.
    pub barrier_age: IntGauge,
    /// Ids handed out.
    pub ids: IntCounter,
    /// Regions that are known.
    pub regions: IntGauge,
    /// Those of them that have a quorum. The process sets it from the health of the cluster.
    pub regions_with_leader: IntGauge,
    /// Stores, by condition.
    pub stores: ByLabel<StoreCondition, IntGauge>,
    /// Operators, by what became of them.
    pub operators: ByLabel<OperatorEvent, IntCounter>,
    /// From an operator's beginning to its end, of those that ended as planned.
    pub operator_duration: Histogram,
    /// Operators under way.
    pub operators_running: IntGauge,
    /// Regions that need an operator and wait for a limit.
    pub regions_waiting: IntGauge,
    /// How often a limit kept a region waiting.
    pub operators_limited: IntCounter,
    /// Orders given to stores, repetitions included.
    pub orders: IntCounter,
    /// Operators that each scheduler has begun.
    pub scheduled: ByLabel<SchedulerLabel, IntCounter>,
    /// Operators of each scheduler that are under way.
    pub scheduler_operators: ByLabel<SchedulerLabel, IntGauge>,
    /// One for the present state of each scheduler.
    pub scheduler_states: ByLabel<SchedulerLabel, ByLabel<SchedulerStateLabel, IntGauge>>,
    /// The scores and statuses of each store.
    pub by_store: StoreGauges,
    /// Regions that are hot.
    pub hot_regions: IntGauge,
    /// Regions that need a replica which no store can take.
    pub regions_unplaced: IntGauge,
    /// One while this member leads.
    pub is_leader: IntGauge,
    /// The coordinator's disk.
    pub disk: ByLabel<DiskPart, IntGauge>,
}

impl CoordinatorMetrics {
    /// Registers the metrics of the process's coordinator, and replaces those of an earlier incarnation of it.
    pub fn new(registry: &Registry) -> Self {
        let scope = registry.scope("coordinator", &[]);
        let states = scope.gauge_family(
            "pd_scheduler_state",
            "One for the present state of each scheduler.",
            &[SchedulerLabel::NAME, SchedulerStateLabel::NAME],
        );
        Self {
            request_duration: scope
                .durations_by("pd_request_duration_seconds", "From a request to the coordinator to its answer."),
            in_flight: scope.gauges("pd_request_in_flight", "Requests to the coordinator not answered yet."),
            failures: scope.counters("pd_request_fail_total", "Requests to the coordinator that failed."),
            timestamps: scope.counter("pd_timestamp_total", "Timestamps handed out."),
            timestamp_windows: scope.counter("pd_timestamp_window_total", "Extensions of the bound of timestamps."),
            timestamp_lead: scope.gauge(
                "pd_timestamp_lead_seconds",
                "How far timestamps are ahead of the clock. More than a minute means that a clock is wrong, or was.",
            ),
            gc_safe_point_age: scope
                .gauge("pd_gc_safe_point_age_seconds", "Age of the GC safe point; zero while there is none."),
            txn_safe_point_age: scope
                .gauge("pd_txn_safe_point_age_seconds", "Age of the transaction safe point; zero while there is none."),
            barriers: scope.gauge("pd_gc_barriers", "Barriers that keep old versions."),
            barrier_age: scope.gauge("pd_gc_barrier_age_seconds", "Age of the oldest barrier; zero without one."),
            ids: scope.counter("pd_id_total", "Ids handed out."),
            regions: scope.gauge("pd_regions", "Regions that the coordinator knows."),
            regions_with_leader: scope
                .gauge("pd_regions_with_leader", "Regions that have a quorum, as `raftyard ctl health` counts them."),
            stores: scope.gauges("pd_stores", "Stores that the coordinator knows, by state."),
            operators: scope.counters("pd_operator_total", "Operators, by what became of them."),
            operator_duration: scope
                .long_durations("pd_operator_duration_seconds", "From an operator's beginning to its end as planned."),
            operators_running: scope.gauge("pd_operators", "Operators under way."),
            regions_waiting: scope.gauge("pd_regions_waiting", "Regions that wait for a limit to get an operator."),
            operators_limited: scope
                .counter("pd_operator_limited_total", "How often a limit kept a region from getting an operator."),
            orders: scope.counter("pd_order_total", "Operator steps sent to stores, repetitions included."),
            scheduled: scope.counters("pd_scheduler_operator_total", "Operators that a scheduler has begun."),
            scheduler_operators: scope.gauges("pd_scheduler_operators", "Operators of a scheduler that are under way."),
            scheduler_states: ByLabel::new(|scheduler: SchedulerLabel| {
                ByLabel::new(|state: SchedulerStateLabel| states.with_label_values(&[scheduler.value(), state.value()]))
            }),
            by_store: StoreGauges::new(&scope),
            hot_regions: scope.gauge("pd_hot_regions", "Regions whose requests count as load of their stores."),
            regions_unplaced: scope
                .gauge("pd_regions_unplaced", "Regions that need a replica which no store can take."),
            is_leader: scope.gauge("pd_is_leader", "One while this coordinator leads."),
            disk: scope.gauges("pd_disk_bytes", "Size of the coordinator's disk."),
        }
    }

    /// Takes the coordinator's metrics out of the registry.
    pub fn forget(registry: &Registry) {
        registry.forget("coordinator", &[]);
    }
}
