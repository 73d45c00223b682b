//! A store's survey for a new coordinator, after the disk of the last one is lost.
//!
//! The store answers as soon as its engines are open, because the new coordinator may come before the store serves.

use std::sync::Arc;

use coordinator::discovery::Hosted;
use proto::coordinator::witness_server::{Witness, WitnessServer};
use proto::coordinator::{TestifyRequest, TestifyResponse};
use proto::metapb;
use store::{Engines, StoreError, Survey};
use tokio::sync::Semaphore;
use tonic::{Code, Request, Response, Status};
use types::{InstanceId, StoreId};

use super::address_cache::AddressCache;

/// The refusal of a store with a membership list: a new coordinator would be the cluster's second one.
pub(crate) const HAS_COORDINATOR: Code = Code::AlreadyExists;

/// Tells what a store knows.
#[derive(Clone)]
pub(crate) struct SurveyService {
    engines: Engines,
    /// The store as it registers, but for its id.
    description: metapb::Store,
    addresses: Arc<AddressCache>,
    hosted: Hosted,
    /// One survey of the engines at a time.
    turn: Arc<Semaphore>,
}

impl SurveyService {
    pub(crate) fn new(
        engines: Engines,
        description: metapb::Store,
        addresses: Arc<AddressCache>,
        hosted: Hosted,
    ) -> Self {
        Self { engines, description, addresses, hosted, turn: Arc::new(Semaphore::new(1)) }
    }

    pub(crate) fn into_server(self) -> WitnessServer {
        WitnessServer::new(self)
    }

    fn response(&self, survey: Survey, disks: Vec<(StoreId, InstanceId)>) -> TestifyResponse {
        let Survey { ident, told, largest_id, regions } = survey;
        // The numbers of the states are the same.
        let state = told.unwrap_or_default().state as i32;
        // U11: the bans outlive the coordinator's disk.
        let banned = disks.into_iter().filter(|(_, disk)| *disk == InstanceId::BANNED);
        let banned = banned.map(|(store, disk)| metapb::Store { id: store.0, instance: disk.0, ..Default::default() });
        TestifyResponse {
            cluster_id: ident.cluster.0,
            store: Some(metapb::Store {
                id: ident.store.0,
                state,
                kind: ident.kind.to_string(),
                ..self.description.clone()
            }),
            instance: ident.instance.0,
            bounds: told.map(|told| told.bounds.into()),
            largest_id,
            regions: regions.iter().map(metapb::Region::from).collect(),
            others: self.addresses.all().into_iter().chain(banned).collect(),
        }
    }
}

/// The names `Witness` and `Testify` are released. They have nothing to do with the witness replicas of TiKV.
#[tonic::async_trait]
impl Witness for SurveyService {
    async fn testify(&self, _: Request<TestifyRequest>) -> Result<Response<TestifyResponse>, Status> {
        // Before the survey, which would refuse with an error that the caller cannot tell from others.
        if self.hosted.ident().is_some() && self.hosted.membership_list().is_some() {
            return Err(Status::new(HAS_COORDINATOR, "its cluster has the coordinator in the stores"));
        }
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let engines = self.engines.clone();
        let read = move || {
            let _turn = turn;
            Ok::<_, StoreError>((store::survey(&engines)?, engines.log.instances()?))
        };
        let survey = tokio::task::spawn_blocking(read).await.map_err(|error| Status::internal(error.to_string()))?;
        let (survey, disks) = survey.map_err(|error| Status::internal(error.to_string()))?;
        let survey = survey.ok_or_else(|| Status::failed_precondition("no store was made here yet"))?;
        Ok(Response::new(self.response(survey, disks)))
    }
}
