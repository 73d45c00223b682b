//! The reads of a hosted coordinator: its records, and the confirmation of its leadership (C5).

use std::sync::Arc;

use engine::meta;
use region::{GrantResponder, Input, Read, Request, Tenure};
use types::{Records, RegionId, RequestError, RequestHeader, Responder, Term};

use super::{Quick, Reads, read_leases};
use crate::env::Env;
use crate::repair::Repair;

impl Reads {
    /// See [`StoreHandle::confirm_leader`](crate::StoreHandle::confirm_leader).
    pub(crate) fn confirm_leader(&self, region: RegionId, term: Term, responder: Responder<Result<(), RequestError>>) {
        let compare = move |found: Term| (found == term).then_some(()).ok_or(RequestError::StaleCommand { region });
        if let Some(leased) = read_leases::of_region(&self.regions, region).filter(|leased| self.holds(leased)) {
            return responder.respond(compare(leased.read_lease.term));
        }
        let Some(view) = self.regions.table().get(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let header = RequestHeader { region_id: region, epoch: view.descriptor.epoch, ..RequestHeader::default() };
        self.ask_for_tenure(header, move |tenure| responder.respond(tenure.and_then(|tenure| compare(tenure.term()))));
    }

    /// See [`StoreHandle::read_records`](crate::StoreHandle::read_records).
    pub(crate) fn read_records(
        &self,
        header: RequestHeader,
        responder: Responder<Result<(Term, Records), RequestError>>,
    ) {
        // A read that waits must not keep the store open.
        let queues = Arc::clone(&self.queues);
        let (env, repair) = (Arc::downgrade(&self.env), Arc::downgrade(&self.repair));
        self.ask_for_tenure(header, move |tenure| match tenure {
            // On a worker, because a poller reads no data (V5).
            Ok(tenure) => queues.quick.force_push(Quick::Layer(Box::new(move || {
                if let Some((env, repair)) = env.upgrade().zip(repair.upgrade()) {
                    responder.respond(read(&env, &repair, &tenure));
                }
            }))),
            Err(error) => responder.respond(Err(error)),
        });
    }

    /// Has a quorum confirm the leadership. A confirmed read outlasts a leadership, so only the tenure names the term.
    fn ask_for_tenure(&self, header: RequestHeader, then: impl FnOnce(Result<Tenure, RequestError>) + Send + 'static) {
        let region = header.region_id;
        let responder = GrantResponder::new(move |granted| {
            then(granted.and_then(|grant| grant.tenure.ok_or(RequestError::NotLeader { region, leader: None })));
        });
        self.router.ask(region, Input::Request(Request::Read(Read { header, responder })));
    }
}

fn read(env: &Env, repair: &Repair, tenure: &Tenure) -> Result<(Term, Records), RequestError> {
    let region = tenure.descriptor().id;
    let records = meta::read_records(&*env.engines.state, region).inspect_err(|error| _ = repair.mark(None, error));
    // After the read: a snapshot or a removal may have replaced the records meanwhile (V1).
    if tenure.has_ended() {
        return Err(RequestError::NotLeader { region, leader: None });
    }
    let records = records.map_err(|error| RequestError::Invalid { reason: error.to_string() })?;
    Ok((tenure.term(), records))
}
