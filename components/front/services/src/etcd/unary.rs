//! The table of etcd's requests that have one answer. Each row says which rights the request needs, and which function
//! serves it.

use bytes::Bytes;
use etcd::{Budget, Candidate, Error, Front};
use futures::future::{BoxFuture, FutureExt, ok, ready};
use observe::metrics::etcd::EtcdCall;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::request_op::Request;
use rights::{Change, Key, Need, Scope};

use super::calls::Service;
use super::needs::Check;
use crate::access::{Access, Authorizer};
use crate::kv::Cost;

/// A request with one answer, or one step of a stream.
pub(super) trait Call: Send + 'static {
    type Answer: Send;
    const LABEL: EtcdCall;

    /// Checks the rights that the keys and leases of the message need. The path is checked already.
    fn authorize(&self, check: &mut Check<'_>) -> Result<(), Error>;

    /// Returns the request's first key for the slow log and the load samples. It is empty if the request has no key.
    fn first_key(&self) -> Bytes;

    /// Returns the key of the request's first compare.
    fn compared_key(&self) -> Option<Bytes> {
        None
    }

    /// Returns whether an answer says that a compare has failed.
    fn is_conflict(_: &Self::Answer) -> bool {
        false
    }

    /// Returns whether the answer may have any number of keys.
    fn is_list(&self) -> bool;

    fn cost(&self) -> Cost {
        match Self::LABEL {
            EtcdCall::KeepAlive => Cost::Free,
            EtcdCall::Txn | EtcdCall::DeleteRange if self.is_list() => Cost::Range,
            _ if self.is_list() => Cost::Scan,
            _ => Cost::Keys,
        }
    }

    fn serve<'a>(
        self,
        service: &'a Service,
        access: &'a Access,
        budget: Budget<'a>,
    ) -> BoxFuture<'a, Result<Self::Answer, Error>>;
}

macro_rules! calls {
    (
        |$request:ident, $check:ident, $access:ident, $budget:ident, $member:ident, $front:ident, $owners:ident, $auth:ident|
        $($call:ident -> $answer:ty, $label:ident, $serve:expr $(, at $key:expr)? $(, needs $authorize:expr)? $(, list if $is_list:expr)? $(, compares $compares:expr)?;)*
    ) => {$(
        #[allow(unused_variables, reason = "each call takes the parts that it needs")]
        impl Call for pb::$call {
            type Answer = $answer;
            const LABEL: EtcdCall = EtcdCall::$label;

            fn authorize(&self, $check: &mut Check<'_>) -> Result<(), Error> {
                let $request = self;
                $($authorize?;)?
                Ok(())
            }

            fn first_key(&self) -> Bytes {
                let $request = self;
                let keys: &[Option<&Bytes>] = &[$($key)?];
                keys.first().copied().flatten().cloned().unwrap_or_default()
            }

            $(
                fn compared_key(&self) -> Option<Bytes> {
                    let $request = self;
                    $compares.first().map(|compare| compare.key.clone())
                }

                fn is_conflict(answer: &Self::Answer) -> bool {
                    !answer.succeeded
                }
            )?

            fn is_list(&self) -> bool {
                let $request = self;
                [$($is_list)?].contains(&true)
            }

            fn serve<'a>(
                self,
                service: &'a Service,
                $access: &'a Access,
                $budget: Budget<'a>,
            ) -> BoxFuture<'a, Result<Self::Answer, Error>> {
                let ($member, $owners, $auth) = (&service.member, &service.owners, &service.auth);
                let ($request, $front) = (self, &$member.front);
                $serve.boxed()
            }
        }
    )*};
}

// A row reads `Request -> Answer, metric label, expression that serves it`. Then may follow `at` with its first key,
// `needs` with its check, `list if` with the condition for `is_list`, and `compares` with the compares of a Txn. A call
// without `needs` is authorized by its path. If `owners` (the owners of leases) or `auth` serves the call, these check
// it too.
calls! { |request, check, access, budget, member, front, owners, auth|
    RangeRequest -> pb::RangeResponse, Range, front.range(request, budget), at Some(&request.key),
        needs check.read(&request.key, &request.range_end), list if !request.range_end.is_empty();
    TxnRequest -> pb::TxnResponse, Txn, front.txn(request, budget), at first_key(request),
        needs check.txn(request), list if Front::has_range(request), compares request.compare;
    PutRequest -> pb::PutResponse, Put, front.put(request, budget), at Some(&request.key), needs check.put(request);
    DeleteRangeRequest -> pb::DeleteRangeResponse, DeleteRange, front.delete_range(request, budget),
        at Some(&request.key),
        needs check.delete(request), list if !request.range_end.is_empty();
    CompactionRequest -> pb::CompactionResponse, Compact, front.compact(request);
    LeaseGrantRequest -> pb::LeaseGrantResponse, Lease, owners.grant(access, request);
    LeaseRevokeRequest -> pb::LeaseRevokeResponse, Lease, owners.revoke(access, request);
    LeaseKeepAliveRequest -> pb::LeaseKeepAliveResponse, KeepAlive, front.keep_alive(request),
        needs check.lease(request.id).need(Need::Writer);
    LeaseTimeToLiveRequest -> pb::LeaseTimeToLiveResponse, Lease, owners.time_to_live(access, request, budget),
        list if request.keys;
    LeaseLeasesRequest -> pb::LeaseLeasesResponse, Lease,
        front.leases(if access.rights().is_root() { None } else { access.rights().user() }, budget), list if true;
    MemberListRequest -> pb::MemberListResponse, Other, member.members(request);
    StatusRequest -> pb::StatusResponse, Other, member.status().map(Ok);
    AlarmRequest -> pb::AlarmResponse, Other, ready(member.alarms(request)),
        needs check.root_unless(request.action() == AlarmAction::Get);
    // Defragment does nothing, because the stores free their space by themselves.
    DefragmentRequest -> pb::HeaderResponse, Other, ok(pb::HeaderResponse { header: front.header() });
    LockRequest -> Candidate, Txn,
        owners.enlist(access, pb::CampaignRequest { name: request.name, lease: request.lease, value: Bytes::new() }),
        at Some(&request.name), needs check.lease(request.lease).compete(&request.name);
    UnlockRequest -> pb::HeaderResponse, DeleteRange, front.unlock(request.key), at Some(&request.key),
        needs check.write(&request.key, &[]);
    CampaignRequest -> Candidate, Txn, owners.enlist(access, request), at Some(&request.name),
        needs check.lease(request.lease).compete(&request.name);
    ProclaimRequest -> pb::HeaderResponse, Txn, front.proclaim(request), at request.leader.as_ref().map(|own| &own.key),
        needs request.leader.iter().try_for_each(|own| check.lease(own.lease).swap(&own.key, &[]).and_then(|()| check.room(&[&own.key])));
    LeaderRequest -> pb::LeaderResponse, Range, front.leader(request.name, budget), at Some(&request.name),
        needs check.observe(&request.name);
    ResignRequest -> pb::HeaderResponse, Txn, front.resign(request.leader),
        at request.leader.as_ref().map(|own| &own.key),
        needs request.leader.iter().try_for_each(|own| check.swap(&own.key, &[]));

    AuthStatusRequest -> pb::AuthStatusResponse, Other, ok(auth.status());
    AuthUserGetRequest -> pb::AuthUserGetResponse, Other, ready(auth.user(access, &request.name));
    AuthRoleGetRequest -> pb::AuthRoleGetResponse, Other, ready(auth.role(access, &request.role));
    AuthUserListRequest -> pb::AuthUserListResponse, Other, ok(auth.users());
    AuthRoleListRequest -> pb::AuthRoleListResponse, Other, ok(auth.roles());
    AuthEnableRequest -> pb::HeaderResponse, Other, auth.change(access, Change::Enable { force: false });
    AuthDisableRequest -> pb::HeaderResponse, Other, auth.change(access, Change::Disable);
    AuthUserAddRequest -> pb::HeaderResponse, Other, auth.add_user(access, request);
    AuthUserChangePasswordRequest -> pb::HeaderResponse, Other, auth.set_password(access, request);
    AuthUserDeleteRequest -> pb::HeaderResponse, Other, auth.change(access, Change::DeleteUser { user: request.name });
    AuthUserGrantRoleRequest -> pb::HeaderResponse, Other,
        auth.change(access, Change::GrantRole { user: request.user, role: request.role });
    AuthUserRevokeRoleRequest -> pb::HeaderResponse, Other,
        auth.change(access, Change::RevokeRole { user: request.name, role: request.role });
    AuthRoleAddRequest -> pb::HeaderResponse, Other, auth.change(access, Change::AddRole { role: request.name });
    AuthRoleDeleteRequest -> pb::HeaderResponse, Other, auth.change(access, Change::DeleteRole { role: request.role });
    AuthRoleGrantPermissionRequest -> pb::HeaderResponse, Other, auth.grant(access, request);
    AuthRoleRevokePermissionRequest -> pb::HeaderResponse, Other, auth.change(
        access,
        Change::Revoke { role: request.role, scope: Scope::Etcd(Key(request.key), Key(request.range_end)) },
    );
}

fn first_key(txn: &pb::TxnRequest) -> Option<&Bytes> {
    let key = txn.success.iter().chain(&txn.failure).find_map(|operation| match operation.request.as_ref()? {
        Request::RequestRange(range) => Some(&range.key),
        Request::RequestPut(put) => Some(&put.key),
        Request::RequestDeleteRange(delete) => Some(&delete.key),
        Request::RequestTxn(_) => None,
    });
    key.or(txn.compare.first().map(|compare| &compare.key))
}

/// Authorizes a message by the present policy. Returns the leases that it uses, which `owners.rs` must still check.
pub(super) fn authorize(access: &mut Access, request: &impl Call) -> Result<Vec<i64>, Error> {
    // The message may come long after the headers. If the policy has changed since, check the path again.
    if access.refresh() {
        Check::new(access).need(access.need_of_call())?;
    }
    let mut check = Check::new(access);
    check.quotas = access.issuer().and_then(Authorizer::rules_with_full_prefix);
    let is_root = access.rights().is_root();
    if !is_root || check.quotas.is_some() {
        request.authorize(&mut check)?;
    }
    Ok(if is_root { Vec::new() } else { check.leases })
}
