//! The coordinator's answers to the calls of a server's agent. In production these calls travel by gRPC.

use coordinator::Coordinator;
use coordinator::api::convert;
use coordinator::api::errors::header_type;
use metadata::{Change, CoordinatorError, IdBatch, LayoutAnswer, Reply, Request, View};
use node::agent::{Answer, Call, CallError, CallErrorKind, Outcome};

/// Takes the answer of a call. Dropped, it gives the outcome `Unreachable`.
type Done = Reply<Answer>;

/// Hands a call to the coordinator. `done` is called once, perhaps before this returns; it must be short and must not
/// block.
pub(crate) fn serve(coordinator: &Coordinator, call: Call, done: impl FnOnce(Outcome) + Send + 'static) {
    dispatch(coordinator, call, Reply::new(move |result: Result<Answer, _>| done(result.map_err(call_error))));
}

fn call_error(error: CoordinatorError) -> CallError {
    CallError::new(header_type(&error).map_or(CallErrorKind::Unreachable, CallErrorKind::Refused), error)
}

fn dispatch(coordinator: &Coordinator, call: Call, done: Done) {
    let request: Request = match call {
        Call::AllocId => {
            Change::AllocateIds { count: 1, reply: reply(done, |ids: IdBatch| Answer::Id(ids.last)) }.into()
        }
        Call::PutStore { store, .. } => {
            let kind = match convert::kind(&store.kind) {
                Ok(kind) => kind,
                Err(error) => return done.answer(Err(error)).deliver(),
            };
            let store = Box::new(convert::store_description(*store));
            Change::PutStore { store, kind, reply: reply(done, Answer::Kind) }.into()
        }
        Call::DecideKind(wanted) => Change::DecideKind { wanted, reply: reply(done, Answer::Kind) }.into(),
        Call::GetLayout(store, instance) => Change::GetLayout { store, instance, reply: reply(done, layout) }.into(),
        Call::ConfirmBootstrap(store, instance) => {
            Change::ConfirmBootstrap { store, instance, reply: reply(done, |()| Answer::Done) }.into()
        }
        Call::StoreHeartbeat { stats, .. } => {
            let reply = reply(done, |answer| Answer::StoreHeartbeat(Box::new(convert::store_answer(answer))));
            Request::StoreHeartbeat { stats: Box::new(convert::store_stats(&stats)), reply }
        }
        Call::AskSplit { region, count, .. } => {
            Change::AskSplit { region: Box::new(region), count, reply: reply(done, Answer::SplitIds) }.into()
        }
        Call::CancelOperator(region) => Request::CancelOperator { region, reply: reply(done, |()| Answer::Done) },
        Call::Bootstrap { .. } => return query(coordinator, done, |view| Err(view.refuse_bootstrap())),
        Call::GetRegion(key) => {
            return query(coordinator, done, move |view| {
                Ok(Answer::Region(view.route_at(&key).map(|info| info.descriptor().clone())))
            });
        }
        Call::GetStores => {
            return query(coordinator, done, |view| {
                Ok(Answer::Stores(view.stores(true).map(|store| store.record.description.id).collect()))
            });
        }
        Call::GetRegionById(region) => {
            return query(coordinator, done, move |view| {
                Ok(Answer::Region(view.region(region).map(|info| info.descriptor().clone())))
            });
        }
    };
    coordinator.request(request);
}

fn reply<T: Send + 'static>(done: Done, answer: fn(T) -> Answer) -> Reply<T> {
    Reply::new(move |result: Result<T, _>| done.answer(result.map(answer)).deliver())
}

fn query(
    coordinator: &Coordinator,
    done: Done,
    look: impl FnOnce(View<'_>) -> Result<Answer, CoordinatorError> + Send + 'static,
) {
    coordinator.query(move |view| done.answer(view.and_then(look)).deliver());
}

fn layout(layout: LayoutAnswer) -> Answer {
    match layout {
        LayoutAnswer::Ready { regions } => Answer::Layout(regions),
        LayoutAnswer::Waiting { joined, expected } => {
            Answer::TooFewStores { joined: joined as u32, needed: expected as u32 }
        }
    }
}
