//! Heartbeats of regions.
//!
//! A placement driver expects a heartbeat of each region in each interval, and sends its orders as answers. So sleeping
//! regions are reported too, which does not wake them. They take turns, a small part at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::pd::heartbeats::HeartbeatSender;
use client::{HeartbeatEvent, PdClient};
use futures::future::join_all;
use proto::pdpb::RegionHeartbeatRequest;
use region::{RegionStatus, Role};
use store::StoreHandle;
use tokio::time::{MissedTickBehavior, interval};
use types::RegionId;

use super::flows::{RegionFlows, Traffic, queries};
use super::health::{Health, Silence};
use super::sizes::Sizes;
use super::{Orders, ReportConfig, unix_seconds};
use crate::moves::inspect;
use crate::node::observer::News;

/// How often regions with members that are down or behind are looked at: whoever brings a member forward waits for the
/// news that it has caught up.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Most of these regions that are looked at in one interval. After the death of a store, all regions are such regions.
const MAX_LOOKS: usize = 256;

/// The shortest time between two parts of the regular heartbeats.
const PART_INTERVAL: Duration = Duration::from_millis(250);

/// What the placement driver takes for an empty region: less would mean "unknown".
const EMPTY_REGION_BYTES: u64 = 1 << 20;

/// Tells the placement driver of every region that the store leads.
pub(in crate::node) struct RegionReports {
    store: StoreHandle,
    config: ReportConfig,
    news: Arc<News>,
    orders: Orders,
    sizes: Sizes,
    flows: RegionFlows,
    silence: Silence,
    /// Regions with members that are down or behind, as they were reported.
    unsettled: BTreeMap<RegionId, Health>,
    /// The last region of the last look at them.
    looked: RegionId,
    /// The last region that had its regular turn.
    reported: RegionId,
}

impl RegionReports {
    pub(in crate::node) fn new(store: StoreHandle, config: ReportConfig, news: Arc<News>, orders: Orders) -> Self {
        let (sizes, flows, silence) = (Sizes::default(), RegionFlows::default(), Silence::default());
        Self {
            store,
            config,
            news,
            orders,
            sizes,
            flows,
            silence,
            unsettled: BTreeMap::new(),
            looked: RegionId(0),
            reported: RegionId(0),
        }
    }

    /// Does so until it is dropped.
    pub(in crate::node) async fn run(mut self, pd: PdClient) {
        let mut stream = pd.region_heartbeats();
        let sender = stream.sender();
        let parts = (self.config.region_interval.div_duration_f64(PART_INTERVAL) as u32).max(1);
        let mut all = interval(self.config.region_interval / parts);
        // Regions whose turn has come, times the number of parts.
        let mut due = 0;
        let mut look = interval(LOOK_INTERVAL);
        for ticks in [&mut all, &mut look] {
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        loop {
            let news = Arc::clone(&self.news);
            tokio::select! {
                changed = news.take_changed() => self.report(&sender, &changed).await,
                _ = all.tick() => {
                    due += self.store.counts().regions;
                    self.report_next(&sender, due / parts as usize).await;
                    due %= parts as usize;
                }
                _ = look.tick(), if !self.unsettled.is_empty() => self.look_again(&sender).await,
                event = stream.next() => match event {
                    HeartbeatEvent::Opened => self.report(&sender, &self.led()).await,
                    HeartbeatEvent::Answer(order) => self.orders.obey(*order, &pd),
                },
            }
        }
    }

    fn led(&self) -> BTreeSet<RegionId> {
        let led = self.store.regions().into_iter().filter(|view| view.role == Role::Leader);
        led.map(|view| view.descriptor.id).collect()
    }

    /// Gives the next regions their regular turn.
    async fn report_next(&mut self, sender: &HeartbeatSender, count: usize) {
        let views = self.store.next_regions(&mut self.reported, count);
        let regions: BTreeSet<RegionId> = views.iter().map(|view| view.descriptor.id).collect();
        regions.iter().for_each(|region| self.sizes.forget(*region));
        self.report(sender, &regions).await;
    }

    fn is_led(&self, region: RegionId) -> bool {
        self.store.region(region).is_some_and(|view| view.role == Role::Leader)
    }

    /// Reports those of these regions that are led here, and forgets the others.
    async fn report(&mut self, sender: &HeartbeatSender, regions: &BTreeSet<RegionId>) {
        for region in regions.iter().copied() {
            if !self.is_led(region) {
                self.sizes.forget(region);
                self.flows.forget(region);
                self.silence.forget(region);
                self.unsettled.remove(&region);
            }
        }
        let led = self.statuses(regions.iter().copied()).await;
        self.sizes.measure(&self.store, &led).await;
        for status in &led {
            let health = self.silence.health(status, &self.config, Instant::now());
            self.send(sender, status, health);
        }
    }

    /// Reports the regions whose members are down or behind no longer, or others of them are.
    async fn look_again(&mut self, sender: &HeartbeatSender) {
        let later = self.unsettled.range(RegionId(self.looked.0 + 1)..);
        let round = later.chain(self.unsettled.range(..=self.looked));
        let unsettled: Vec<RegionId> = round.take(MAX_LOOKS).map(|(region, _)| *region).collect();
        self.looked = unsettled.last().copied().unwrap_or_default();
        let led = self.statuses(unsettled.into_iter()).await;
        for status in &led {
            let health = self.silence.health(status, &self.config, Instant::now());
            let known = self.unsettled.get(&status.descriptor.id);
            if known.is_none_or(|known| !known.is_alike(&health)) {
                self.send(sender, status, health);
            }
        }
    }

    /// What the regions say that are led here.
    async fn statuses(&self, regions: impl Iterator<Item = RegionId>) -> Vec<RegionStatus> {
        let led = regions.filter(|region| self.is_led(*region));
        let asked = join_all(led.map(|region| inspect(&self.store, region))).await;
        asked.into_iter().flatten().filter(|status| status.role == Role::Leader).collect()
    }

    fn send(&mut self, sender: &HeartbeatSender, status: &RegionStatus, health: Health) {
        let region = status.descriptor.id;
        let size = self.sizes.get(&status.descriptor);
        let traffic = Traffic::of(&self.store, region);
        let (Traffic { flow, served }, interval) = self.flows.take(region, traffic, unix_seconds());
        // A heartbeat that finds the queue full is made up for by the next one.
        let _ = sender.send(RegionHeartbeatRequest {
            region: Some((&status.descriptor).into()),
            leader: Some(status.peer.into()),
            term: status.term.0,
            down_peers: health.down.clone(),
            pending_peers: health.pending.iter().copied().map(Into::into).collect(),
            // Unknown is zero; nothing, as far as the engine can tell, is not.
            approximate_size: size.map_or(0, |size| size.bytes.max(EMPTY_REGION_BYTES)),
            approximate_keys: size.map_or(0, |size| size.keys.max(1)),
            bytes_written: flow.written_bytes,
            keys_written: flow.written_keys,
            bytes_read: flow.read_bytes,
            keys_read: flow.read_keys,
            query_stats: Some(queries(&served)),
            interval: Some(interval),
            ..RegionHeartbeatRequest::default()
        });
        if health.is_fine() {
            self.unsettled.remove(&region);
        } else {
            self.unsettled.insert(region, health);
        }
    }
}
