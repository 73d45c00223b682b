//! The one entrance for requests to a region. The gRPC service, embedded stores and the simulator all call [`serve`].
//!
//! Each of them turns its own form of a request into a [`Call`], and the [`Response`] into its own form of an answer. A
//! new kind of request is one variant of [`Request`], one of [`Response`], and one arm in [`serve`].
//!
//! Invariants:
//! - Each call is answered exactly once. If the store stops first, the answer is `Undetermined`.
//! - This module never waits, repeats or forwards a request. Its callers do that.
//! - A write or a read costs one allocation here: the responder, which the store needs in any case.
//!
//! Reading order: `call`, this file, then [`request`], the public form for embedded stores.

mod call;
pub mod request;

use store::{ReadRequest, StoreHandle};
use types::{RequestError, RequestHeader, Responder};

pub use call::{Admin, Call, Request, Response};

/// Serves a call at this store. `reply` gets the result within this function, or later on a thread of the store, and
/// must not block.
///
/// The errors are those of [`StoreHandle::write`] and [`StoreHandle::query`]. Only `Undetermined` leaves the outcome
/// open.
pub fn serve(store: &StoreHandle, call: Call, reply: impl FnOnce(Result<Response, RequestError>) + Send + 'static) {
    let Call { header, request, deadline, replica_read, budget } = call;
    match request {
        Request::Write(command) => store.write_by(header, command, deadline, responder(reply, Response::Written)),
        Request::Read(query) => {
            let read = ReadRequest { header, query, deadline, budget, replica_read };
            store.query(read, responder(reply, Response::Read));
        }
        // In a box, so that this rare path is not compiled once for each type of `reply`.
        Request::Admin(admin) => serve_admin(store, header, admin, Box::new(reply)),
        Request::Layer { request, is_background } => {
            let call = layer::Call { header, deadline, is_background, request };
            store.call_encoded(call, responder(reply, Response::Layer));
        }
    }
}

type BoxedReply = Box<dyn FnOnce(Result<Response, RequestError>) + Send>;

fn serve_admin(store: &StoreHandle, header: RequestHeader, admin: Admin, reply: BoxedReply) {
    let RequestHeader { region_id: region, epoch, .. } = header;
    match admin {
        Admin::Split { keys } => store.split_at(region, epoch, keys, responder(reply, Response::Split)),
        Admin::Replace { from, to } => {
            store.replace_peer(region, epoch, from, to, responder(reply, Response::Replaced));
        }
        Admin::SwapReserved { expected, value } => {
            store.swap_reserved(header, expected, value, responder(reply, Response::Written));
        }
    }
}

/// A responder for one of the store's functions, whose result becomes a variant of [`Response`].
fn responder<T>(
    reply: impl FnOnce(Result<Response, RequestError>) + Send + 'static,
    variant: impl FnOnce(T) -> Response + Send + 'static,
) -> Responder<Result<T, RequestError>> {
    Responder::new(move |result: Result<T, RequestError>| reply(result.map(variant)))
}
