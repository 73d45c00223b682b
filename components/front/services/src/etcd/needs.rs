//! Checks the keys of each etcd message against the caller's rights and against the quotas (J3). A refusal gets etcd's
//! own error text, which names no key. The audit log has the details.

use std::sync::Arc;

use etcd::{Error, WatchAuthorizer, stored_key};
use futures::future::BoxFuture;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use rights::{Keys, Need, Refusal, Rules, etcd_range};
use tonic::Code;

use crate::access::Access;

/// etcd's clients log in again after each of these three errors.
pub(super) const NO_NAME: Error = auth_error(Code::InvalidArgument, "etcdserver: user name is empty");
const BAD_TOKEN: Error = auth_error(Code::Unauthenticated, "etcdserver: invalid auth token");
const LOG_IN: Error = auth_error(Code::Unavailable, "raftyard: the stream has no valid token: log in, and call again");
/// This server does not know the present RBAC policy. The code UNAVAILABLE makes clients try another server.
const REMOVED: Error = auth_error(
    Code::Unavailable,
    "raftyard: this server has left its cluster, or has lost its file POLICY: ask another server",
);

pub(super) const fn auth_error(code: Code, text: &'static str) -> Error {
    Error::Auth { grpc_code: code as i32, text }
}

pub(super) fn of_refusal(refusal: Refusal) -> Error {
    match refusal {
        Refusal::Anonymous => NO_NAME,
        Refusal::BadToken => BAD_TOKEN,
        Refusal::UnknownPolicy => REMOVED,
        Refusal::NoUser(_) | Refusal::ReadOnly(_) | Refusal::Lacks(_) => Error::PermissionDenied,
    }
}

/// Converts the error for a missing or invalid auth token into the error that ends a stream. An open stream cannot get
/// another token, and clients open a stream again only after UNAVAILABLE (J7).
pub(super) fn of_stream(error: Error) -> Error {
    if error == NO_NAME || error == BAD_TOKEN { LOG_IN } else { error }
}

/// Returns a future that completes with an error as soon as a stream or a waiting call is not allowed. It runs the
/// check at once, and again after each change of the policy.
pub(super) fn revocation(
    mut access: Access,
    authorize: impl Fn(&Check<'_>) -> Result<(), Error> + Send + 'static,
) -> BoxFuture<'static, Error> {
    Box::pin(async move {
        access.refresh();
        loop {
            if let Err(error) = authorize(&Check::new(&access)) {
                return of_stream(error);
            }
            access.changed().await;
        }
    })
}

/// Authorizes the parts of one message. Its methods take a key and a `range_end` as etcd's messages have them.
pub(super) struct Check<'a> {
    access: &'a Access,
    /// The leases that the message uses. Checking them needs a read from the cluster, which `owners.rs` does
    /// afterwards.
    pub(super) leases: Vec<i64>,
    /// The policy with the quotas. It is `None` while no prefix has used up its quota.
    pub(super) quotas: Option<Arc<Rules>>,
}

impl<'a> Check<'a> {
    pub(super) fn new(access: &'a Access) -> Self {
        Self { access, leases: Vec::new(), quotas: None }
    }

    pub(super) fn need(&self, need: Need<'_>) -> Result<(), Error> {
        self.access.authorize(need).map_err(of_refusal)
    }

    pub(super) fn root_unless(&self, is_for_users: bool) -> Result<(), Error> {
        self.need(if is_for_users { Need::User } else { Need::Root })
    }

    fn keys(&self, key: &[u8], end: &[u8], is_write: bool) -> Result<(), Error> {
        let authorize = |keys: Keys<'_>| self.need(if is_write { Need::Write(keys) } else { Need::Read(keys) });
        match (key, end) {
            _ if self.access.rights().is_root() => Ok(()),
            ([], _) => Err(Error::EmptyKey),
            (_, []) => authorize(Keys::One(&stored_key(key))),
            _ => authorize(Keys::from(&etcd_range(key, end))),
        }
    }

    pub(super) fn read(&self, key: &[u8], end: &[u8]) -> Result<(), Error> {
        self.keys(key, end, false)
    }

    pub(super) fn write(&self, key: &[u8], end: &[u8]) -> Result<(), Error> {
        self.keys(key, end, true)
    }

    /// Checks a write whose answer reveals the old pairs. It needs the rights to write and to read.
    pub(super) fn swap(&self, key: &[u8], end: &[u8]) -> Result<(), Error> {
        self.write(key, end).and_then(|()| self.read(key, end))
    }

    pub(super) fn lease(&mut self, id: i64) -> &Self {
        if id != 0 && self.leases.last() != Some(&id) {
            self.leases.push(id);
        }
        self
    }

    /// Checks a Put. `ignore_value` reveals no value, and `ignore_lease` attaches no key to a lease. So they need no
    /// more rights than a plain Put.
    pub(super) fn put(&mut self, put: &pb::PutRequest) -> Result<(), Error> {
        self.lease(put.lease);
        if put.prev_kv { self.swap(&put.key, &[]) } else { self.write(&put.key, &[]) }?;
        self.room(&[&put.key])
    }

    /// Refuses a put below a prefix that has used up its quota (J21). The key is the concatenation of the parts.
    pub(super) fn room(&self, key: &[&[u8]]) -> Result<(), Error> {
        let Some(rules) = &self.quotas else { return Ok(()) };
        rules.full_prefixes().check(&stored_key(&key.concat())).map_err(Error::Exhausted)
    }

    pub(super) fn delete(&self, delete: &pb::DeleteRangeRequest) -> Result<(), Error> {
        let pb::DeleteRangeRequest { key, range_end, prev_kv } = delete;
        if *prev_kv { self.swap(key, range_end) } else { self.write(key, range_end) }
    }

    /// Checks all compares and both branches of a Txn. The recursion is safe, because the decoders limit the depth.
    pub(super) fn txn(&mut self, txn: &pb::TxnRequest) -> Result<(), Error> {
        txn.compare.iter().try_for_each(|compare| self.read(&compare.key, &compare.range_end))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.request {
            Some(Request::RequestRange(range)) => self.read(&range.key, &range.range_end),
            Some(Request::RequestPut(put)) => self.put(put),
            Some(Request::RequestDeleteRange(delete)) => self.delete(delete),
            Some(Request::RequestTxn(nested)) => self.txn(nested),
            None => Ok(()),
        })
    }

    /// Checks that the caller may read the keys of a lock or an election, which lie below `name/` (E12).
    pub(super) fn observe(&self, name: &[u8]) -> Result<(), Error> {
        self.read(&[name, b"/"].concat(), &[name, b"0"].concat())
    }

    pub(super) fn compete(&self, name: &[u8]) -> Result<(), Error> {
        self.swap(&[name, b"/"].concat(), &[name, b"0"].concat())?;
        self.room(&[name, b"/"])
    }
}

impl WatchAuthorizer for Access {
    fn has_new_policy(&mut self) -> Result<bool, Error> {
        let is_new = self.refresh();
        if is_new
            && let Err(error) = Check::new(self).need(Need::User).map_err(of_stream)
            && [LOG_IN, REMOVED].contains(&error)
        {
            return Err(error);
        }
        Ok(is_new)
    }

    fn refusal(&self, request: &pb::WatchCreateRequest) -> Option<String> {
        // In a watch, the empty key means the smallest key, which is one zero byte.
        let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key[..] };
        let error = Check::new(self).read(key, &request.range_end).err()?;
        Some(format!("rpc error: code = {:?} desc = {error}", Code::from_i32(error.grpc_code())))
    }

    fn user(&self) -> Option<&Arc<str>> {
        self.rights().limited_user()
    }
}
