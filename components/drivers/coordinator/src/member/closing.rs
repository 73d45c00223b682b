//! How a static cluster gets its coordinator: one member closes the counter of ids, and the others read the closed
//! counter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use engine::{ClosedCounter, IdCounter};
use layer::{Pauses, Retry};
use metadata::CoordinatorConfig;
use metadata::records::first_records;
use node::members::{IdAllocator, Member};
use node::route::Writer;
use slog::info;
use types::{InstanceId, StoreId};

use super::link::Link;
use crate::discovery::Decision;

const PAUSES: Pauses = Pauses::growing_ms(50, 3000);
/// How long a member with a membership list waits for a leader before its first try.
const ELECTION_WAIT: Duration = Duration::from_secs(3);

/// A value that the counter never has. A swap that expects it only reads.
const NO_COUNTER: Bytes = Bytes::from_static(&[0]);

/// Brings a member to the one decision of its cluster.
pub(super) struct Closing<'a> {
    pub(super) link: &'a Link,
    pub(super) member: &'a Member,
    pub(super) writer: &'a Writer,
    pub(super) ids: &'a IdAllocator,
    pub(super) config: &'a CoordinatorConfig,
    pub(super) unix_ms: u64,
}

impl Closing<'_> {
    /// Ends when a coordinator leads, or the member is refused. A member with a membership list needs this too: after a
    /// crash, too few of the first voters may have their peers.
    pub(super) async fn run(&self) {
        let link = self.link;
        if link.hosted.membership_list().is_some() {
            // At most starts a leader is found sooner.
            link.sleep(ELECTION_WAIT).await;
        }
        let mut retry = Retry::endless(&*link.executor, PAUSES);
        while !self.member.is_refused() {
            match self.decide().await {
                Ok(decision) => {
                    link.waits("the first voters of the system region have not elected a leader".to_owned());
                    return link.hosted.adopt(decision).await;
                }
                Err(reason) => link.waits(reason),
            }
            retry.pause().await;
        }
    }

    /// One try. The error says what the member waits for.
    async fn decide(&self) -> Result<Decision, String> {
        // First, and also if a member is missing: that member may have closed the counter just before it died.
        let mut counter = self.swap(Some(NO_COUNTER), NO_COUNTER).await?;
        if !is_closed(&counter) {
            // A recovery may have brought back an older counter, or none. The cluster must not get a second decision
            // (U7).
            if self.link.hosted.membership_list().is_some() {
                return Err("the coordinator has no leader".to_owned());
            }
            let next_id = match &counter {
                Some(open) => IdCounter::decode(open).map_err(|error| error.to_string())?.0,
                None => self.ids.first_id(self.member.store()),
            };
            let closed = self.propose(next_id).await?.encode();
            counter = self.swap(counter, closed).await?;
        }
        let closed = counter.and_then(|counter| ClosedCounter::decode(&counter).ok());
        let ClosedCounter { system, records } = closed.ok_or("another member has just taken ids")?;
        info!(self.link.logger, "the cluster has a system region"; "region_id" => system.id.0, "voters" => ?system.peers);
        Decision::new(system, records).map_err(|error| error.to_string())
    }

    /// The counter after a compare-and-swap.
    async fn swap(&self, expected: Option<Bytes>, value: Bytes) -> Result<Option<Bytes>, String> {
        let swap = self.writer.swap_counter(expected, value.clone()).await;
        let swap = swap.map_err(|error| format!("the first region does not serve: {error}"))?;
        Ok(if swap.swapped { Some(value) } else { swap.previous })
    }

    /// The first records, if all members ask for replicas.
    async fn propose(&self, next_id: u64) -> Result<ClosedCounter, String> {
        let (store, own) = (self.member.store(), self.member.id());
        let known = store.instances();
        let mut survey = self.link.survey(known.keys().copied().filter(|other| *other != own).collect()).await;
        survey.standings.insert(own, self.link.standing(self.member));
        let standings = survey.standings;

        // By all answers: during a replacement, no single member may hold all regions or know all disks.
        let hosts: BTreeSet<StoreId> =
            standings.values().flat_map(|standing| &standing.hosts).map(|id| StoreId(*id)).collect();
        let met = standings.values().flat_map(|standing| &standing.met);
        let met: BTreeMap<StoreId, InstanceId> = met.map(|disk| (disk.store_id.into(), disk.instance.into())).collect();
        let named = self.member.card().named;
        let mut needed = hosts.iter().chain(named.iter().filter(|id| met.contains_key(id)));
        if let Some(missing) = needed.find(|id| !standings.contains_key(id)) {
            return Err(if survey.without_replicas.contains(missing) {
                format!("store {missing} runs without Config::replicas, and all members must ask for replicas")
            } else {
                format!("store {missing} does not answer: start it, or replace it and take it out of Config::members")
            });
        }

        let member = |(store, instance): (StoreId, InstanceId)| first_records::Member {
            store,
            instance: Some(instance),
            is_removed: !standings.contains_key(&store),
        };
        let mut members: Vec<_> = met.into_iter().map(member).collect();
        // The first three become the voters.
        members.sort_by_key(|member| !hosts.contains(&member.store));
        let replicas =
            standings.values().map(|standing| standing.replicas as usize).fold(self.link.replicas, usize::max);
        let config = CoordinatorConfig { replicas, expected_stores: replicas, ..self.config.clone() };
        let first = first_records::for_members(&config, &members, next_id - 1, self.unix_ms);
        let first = first.map_err(|error| error.to_string())?;
        Ok(ClosedCounter { system: first.system, records: first.records })
    }
}

fn is_closed(counter: &Option<Bytes>) -> bool {
    counter.as_ref().is_some_and(|counter| ClosedCounter::decode(counter).is_ok())
}
