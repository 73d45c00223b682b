//! The functions of a store's handle for a recovery after a lost quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::meta;
use proto::log::RecordChange;
use proto::recovery::request::Kind;
use proto::recovery::{Ban, Member, Members, Neighbour, RecoveryFence, Report, Request, Response, Survey};
use slog::warn;
use types::{
    InstanceId, KeyRange, KeySet, MemberChange, Peer, RegionDescriptor, RegionId, RequestError, Responder, StoreId,
};

use super::StoreHandle;
use crate::env::ids::SplitIdsAnswer;
use crate::error::StoreError;
use crate::lifecycle::RecoveryTask;
use crate::peer::RecoveryResponder;
use crate::restart::survey::largest_id;

/// Most regions for which one request takes ids.
const MAX_NEW_REGIONS: u32 = 1 << 16;
/// Above any version that a region reaches. A system region's terms begin at its version.
const MAX_RECOVERY_FENCE: u64 = 1 << 48;

fn invalid(reason: impl Into<String>) -> Result<Response, RequestError> {
    Err(RequestError::Invalid { reason: reason.into() })
}

impl StoreHandle {
    /// Answers a request of a recovery's driver. After any error the request may have had a part of its effect.
    #[doc(hidden)]
    pub fn answer_recovery(&self, request: Request, responder: Responder<Result<Response, RequestError>>) {
        let ident = self.ident();
        let lifecycle = &self.parts.lifecycle;
        let fits = |named, own| named == own || named == 0 && matches!(request.kind, Some(Kind::Survey(_)));
        if !fits(request.cluster_id, ident.cluster.0) || !fits(request.store_id, ident.store.0) {
            return responder
                .respond(invalid(format!("store {} of cluster {} has its address", ident.store, ident.cluster)));
        }
        if let Some(refusal) = self.parts.env.status.refusal() {
            return responder.respond(Err(refusal));
        }
        match request.kind {
            Some(Kind::Survey(survey)) => self.survey(survey, responder),
            Some(Kind::Ban(Ban { stores })) if !stores.contains(&ident.store.0) => {
                let env = Arc::clone(&self.parts.env);
                let instances = Arc::clone(&self.parts.instances);
                self.run_job(responder, move || {
                    warn!(env.logger, "a recovery bans stores for ever"; "stores" => ?stores);
                    instances.ban(&stores.into_iter().map(StoreId).collect::<Vec<_>>(), &*env.engines.log)?;
                    Ok(Response::default())
                });
            }
            // Only a ban keeps earlier releases away, which know no recovery fence.
            Some(Kind::RecoveryFence(RecoveryFence { version, keys }))
                if version < MAX_RECOVERY_FENCE && !self.banned().is_empty() =>
            {
                lifecycle.recover(RecoveryTask::RecoveryFence(version, KeySet::from_iter(keys)), responder);
            }
            Some(Kind::Orders(orders)) => lifecycle.recover(RecoveryTask::Orders(orders), responder),
            Some(Kind::ReadRecords(region)) => {
                let state = Arc::clone(&self.engines().state);
                self.run_job(responder, move || {
                    let records = meta::read_records(&*state, RegionId(region))?.into_iter();
                    let records = records.map(|(key, value)| RecordChange { key, value: Some(value) }).collect();
                    Ok(Response { records, ..Response::default() })
                });
            }
            Some(Kind::TakeIds(regions)) if regions <= MAX_NEW_REGIONS => self.take_ids(regions as usize, responder),
            Some(Kind::FindGone(Members { mut members })) => {
                members.retain(|member| lifecycle.is_gone(member.region_id.into(), member.peer_id.into()));
                responder.respond(Ok(Response {
                    ids: members.iter().map(|member| member.peer_id).collect(),
                    ..Response::default()
                }));
            }
            Some(Kind::RemoveMember(member)) => self.change_member(member, false, responder),
            Some(Kind::AddVoter(member)) => self.change_member(member, true, responder),
            _ => responder.respond(invalid("the request makes no sense here: use the same release everywhere")),
        }
    }

    /// Whether a recovery has banned a store (U3). Does not block.
    pub fn is_banned(&self, store: StoreId) -> bool {
        self.parts.instances.is_banned(store)
    }

    /// The stores that a recovery has banned.
    pub fn banned(&self) -> Vec<StoreId> {
        self.instances().into_iter().filter_map(|(store, disk)| (disk == InstanceId::BANNED).then_some(store)).collect()
    }

    /// Takes over bans that other stores have set. Blocks on the log engine.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    #[doc(hidden)]
    pub fn adopt_bans(&self, stores: &[StoreId]) -> Result<(), StoreError> {
        self.parts.instances.ban(stores, &*self.engines().log).map_err(|error| self.fail_by_log(error))
    }

    /// Another store says that it has banned this one, or a single coordinator does, with the id 0. The store marks its
    /// disk and stops, unless it has banned the other store too. Blocks on the disk.
    pub fn hear_of_ban(&self, by: StoreId) {
        if self.is_banned(by) || !self.parts.env.status.is_running() {
            return;
        }
        // Before the failure, which may end the process.
        if let Err(error) = self.engines().disk.mark_banned() {
            warn!(self.parts.env.logger, "the file BANNED is not written: keep the store from starting again"; "error" => %error);
        }
        self.parts.supervisor.fail(StoreError::Banned { store: self.ident().store });
    }

    /// Whether the store has taken part in a recovery of the system region (U7). Does not block.
    pub fn has_recovered_coordinator(&self) -> bool {
        self.parts.lifecycle.recovery_fences().cover_range(&KeyRange::system(), 0)
    }

    /// How many of the store's regions a recovery has fenced off, and not ended yet (U4). Walks over all regions after
    /// a recovery.
    pub fn cordoned(&self) -> usize {
        // A store whose engines cannot be read has a graver problem, and says so itself.
        self.parts.lifecycle.recovery_fenced().unwrap_or(0)
    }

    fn run_job(
        &self,
        responder: RecoveryResponder,
        job: impl FnOnce() -> Result<Response, StoreError> + Send + 'static,
    ) {
        self.parts.lifecycle.recover(RecoveryTask::Job(Box::new(job)), responder);
    }

    fn survey(&self, survey: Survey, responder: RecoveryResponder) {
        // The lifecycle keeps this responder, which must not keep the store open.
        let store = self.downgrade();
        let complete = move |result: Result<Response, RequestError>| match (store.upgrade(), result) {
            (Some(store), Ok(Response { report: Some(report), .. })) => {
                responder.respond(match store.complete(report) {
                    Ok(report) => Ok(Response { report: Some(report), ..Response::default() }),
                    Err(error) => invalid(error.to_string()),
                })
            }
            (_, Err(error)) => responder.respond(Err(error)),
            _ => drop(responder),
        };
        self.parts.lifecycle.recover(RecoveryTask::Survey(survey), Responder::new(complete));
    }

    /// Adds what the store knows of its cluster to the report about its peers.
    fn complete(&self, report: Report) -> Result<Report, StoreError> {
        let ident = self.ident();
        let hosts = self.hosts();
        let neighbours = self.parts.liveness.neighbours();
        let neighbour = |store: StoreId| Neighbour {
            store_id: store.0,
            is_host: hosts.contains(&store),
            is_banned: self.is_banned(store),
            silent_ms: neighbours.since_heartbeat(store).map(|time| time.as_millis() as u64),
        };
        let known: BTreeSet<StoreId> = self.instances().into_keys().chain(hosts.iter().copied()).collect();
        let recovery_fence =
            |(version, keys): (u64, &KeySet)| RecoveryFence { version, keys: keys.ranges().map(Into::into).collect() };
        let regions: Vec<_> = self.all_regions().iter().map(|view| RegionDescriptor::clone(&view.descriptor)).collect();
        let told = self.told()?.unwrap_or_default().bounds;
        Ok(Report {
            cluster_id: ident.cluster.0,
            store_id: ident.store.0,
            instance: ident.instance.0,
            kind: self.kind().to_string(),
            membership: self.engines().log.membership_list()?,
            neighbours: known.into_iter().filter(|store| *store != ident.store).map(neighbour).collect(),
            recovery_fences: self.parts.lifecycle.recovery_fences().iter().map(recovery_fence).collect(),
            largest_id: largest_id(self.engines(), &regions)?.max(told.ids),
            timestamp_bound_ms: told.timestamps_ms,
            promise_ms: neighbours.timing().promise().as_millis() as u64,
            is_replaying: self.counts().replaying > 0,
            ..report
        })
    }

    fn take_ids(&self, regions: usize, responder: RecoveryResponder) {
        let Some(source) = self.parts.env.split_ids() else {
            return responder.respond(invalid("the store is given no ids"));
        };
        let answer = move |ids: Option<SplitIdsAnswer>| {
            let ids = ids.map(|ids| ids.iter().flat_map(|new| [new.region.0, new.peers[0].0]).collect());
            let ids = ids.ok_or(RequestError::ServerIsBusy { reason: "there are no ids for new regions now" });
            responder.respond(ids.map(|ids| Response { ids, ..Response::default() }));
        };
        source.ask(
            &RegionDescriptor { peers: vec![Peer::default()], ..RegionDescriptor::default() },
            regions,
            Responder::new(answer),
        );
    }

    fn change_member(&self, member: Member, is_new: bool, responder: RecoveryResponder) {
        let region = RegionId(member.region_id);
        let store = StoreId(member.store_id);
        let Some(view) = self.region(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let Some(&banned) = self.banned().first() else {
            return responder.respond(invalid("no recovery has begun here"));
        };
        let epoch = view.descriptor.epoch;
        let responder = Responder::new(|result: Result<_, _>| responder.respond(result.map(|_| Response::default())));
        if is_new {
            self.replace_peer(region, epoch, banned, store, responder);
        } else {
            self.change_members(region, epoch, vec![MemberChange::remove(member.peer_id.into(), store)], responder);
        }
    }
}
