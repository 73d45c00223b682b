//! The metrics of a coordinator.

use prometheus::{GaugeVec, Histogram, IntCounter, IntGauge, IntGaugeVec};
use types::StoreId;

use crate::label::{ByLabel, Label, labels};
use crate::metric_set;
use crate::registry::Registry;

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

metric_set! {
    /// The coordinator's gauges for each store. Stores come and go, so their series have no handles.
    #[derive(Clone)]
    pub struct StoreGauges {
        scores: GaugeVec = float_gauge_family("pd_store_score",
            "A store's load, fill and leaders, as the schedulers compare them.", &["store", StoreScore::NAME]);
        statuses: IntGaugeVec = gauge_family("pd_store_status",
            "One while a store is slow, recovering, overloaded, evicted or shedding replicas.", &["store", StoreStatus::NAME]);
    }
}

impl StoreGauges {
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

metric_set! {
    /// The metrics of a coordinator.
    #[derive(Clone)]
    pub struct CoordinatorMetrics {
        pub request_duration: ByLabel<CoordinatorRequest, Histogram> =
            durations_by("pd_request_duration_seconds", "From a request to the coordinator to its answer.");
        pub in_flight: ByLabel<CoordinatorRequest, IntGauge> =
            gauges("pd_request_in_flight", "Requests to the coordinator not answered yet.");
        pub failures: ByLabel<CoordinatorRequest, IntCounter> =
            counters("pd_request_fail_total", "Requests to the coordinator that failed.");
        pub timestamps: IntCounter = counter("pd_timestamp_total", "Timestamps handed out.");
        /// Writes of the bound that timestamps stay below (D16).
        pub timestamp_windows: IntCounter =
            counter("pd_timestamp_window_total", "Extensions of the bound of timestamps.");
        pub timestamp_lead: IntGauge = gauge("pd_timestamp_lead_seconds",
            "How far timestamps are ahead of the clock. More than a minute means that a clock is wrong, or was.");
        pub gc_safe_point_age: IntGauge =
            gauge("pd_gc_safe_point_age_seconds", "Age of the GC safe point; zero while there is none.");
        pub txn_safe_point_age: IntGauge =
            gauge("pd_txn_safe_point_age_seconds", "Age of the transaction safe point; zero while there is none.");
        pub barriers: IntGauge = gauge("pd_gc_barriers", "Barriers that keep old versions.");
        pub barrier_age: IntGauge = gauge("pd_gc_barrier_age_seconds", "Age of the oldest barrier; zero without one.");
        pub log_backup_age: IntGauge =
            gauge("pd_log_backup_age_seconds", "How far the slowest log backup is behind; zero without one.");
        pub is_standby: IntGauge = gauge("pd_is_standby", "1 if the cluster is a standby, and takes no writes.");
        pub standby_lag: IntGauge = gauge("pd_standby_lag_seconds",
            "How far this standby is behind, or the slowest standby of this primary; zero without one.");
        pub ids: IntCounter = counter("pd_id_total", "Ids handed out.");
        pub regions: IntGauge = gauge("pd_regions", "Regions that the coordinator knows.");
        /// Those of them that have a quorum. The process sets it from the health of the cluster.
        pub regions_with_leader: IntGauge =
            gauge("pd_regions_with_leader", "Regions that have a quorum, as `raftyard ctl health` counts them.");
        pub stores: ByLabel<StoreCondition, IntGauge> =
            gauges("pd_stores", "Stores that the coordinator knows, by state.");
        pub operators: ByLabel<OperatorEvent, IntCounter> =
            counters("pd_operator_total", "Operators, by what became of them.");
        pub operator_duration: Histogram =
            long_durations("pd_operator_duration_seconds", "From an operator's beginning to its end as planned.");
        pub operators_running: IntGauge = gauge("pd_operators", "Operators under way.");
        pub regions_waiting: IntGauge =
            gauge("pd_regions_waiting", "Regions that wait for a limit to get an operator.");
        pub operators_limited: IntCounter =
            counter("pd_operator_limited_total", "How often a limit kept a region from getting an operator.");
        pub orders: IntCounter = counter("pd_order_sent_total", "Operator steps sent to stores, repetitions included.");
        pub scheduled: ByLabel<SchedulerLabel, IntCounter> =
            counters("pd_scheduler_operator_total", "Operators that a scheduler has begun.");
        pub scheduler_operators: ByLabel<SchedulerLabel, IntGauge> =
            gauges("pd_scheduler_operators", "Operators of a scheduler that are under way.");
        pub hot_regions: IntGauge = gauge("pd_hot_regions", "Regions whose requests count as load of their stores.");
        pub regions_unplaced: IntGauge =
            gauge("pd_regions_unplaced", "Regions that need a replica which no store can take.");
        pub is_leader: IntGauge = gauge("pd_is_leader", "One while this coordinator leads.");
        pub disk: ByLabel<DiskPart, IntGauge> = gauges("pd_disk_bytes", "Size of the coordinator's disk.");
    } with {
        /// One for the present state of each scheduler.
        pub scheduler_states: ByLabel<SchedulerLabel, ByLabel<SchedulerStateLabel, IntGauge>>,
        /// The scores and statuses of each store.
        pub by_store: StoreGauges,
    }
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
        let scheduler_states = ByLabel::new(|scheduler: SchedulerLabel| {
            ByLabel::new(|state: SchedulerStateLabel| states.with_label_values(&[scheduler.value(), state.value()]))
        });
        Self::register(&scope, scheduler_states, StoreGauges::register(&scope))
    }
}
