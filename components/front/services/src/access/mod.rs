//! Authorization (RBAC): decides who may make which request, at all ports of a server (J3).
//!
//! Several applications share one cluster. They reach it by TiKV's protocol at the *main port*, by etcd's protocol at
//! the *etcd port*, and by HTTP. One *policy* of users and roles must hold on all these ways. Otherwise a key that one
//! port protects could be read at another port.
//!
//! The authorizer, [`Authorizer`], has the server's copy of the policy. A check has two steps. For example, the user
//! `shop` sends a Put of `blog/1` to the etcd port. First the port asks the authorizer to [admit](Authorizer::admit)
//! the request by its URL path. That gives an [`Access`], which holds the caller's rights. Then the service checks the
//! keys of each message against the `Access`, and refuses the Put if `shop` may not write that key. A *need* is the
//! permission that a path or a key demands. "Rights are on" means that authentication is enabled.
//!
//! Invariants:
//! - Only root may use a path that `table` does not list.
//! - A server that has not joined its cluster, or was removed, gives clients no keys. Its policy may be outdated (J18).
//! - Each refusal for a lack of rights leaves a line in the audit log.
//! - A check never waits, and never asks another process. So it also works without the coordinator (J6).
//!
//! Reading order: this file, `authorizer`, `table`, `guard`, `audit`, `origin`, `connections`.

mod audit;
mod authorizer;
mod connections;
mod guard;
mod origin;
mod table;

use std::fmt::Display;
use std::sync::Arc;

use axum::http::{Extensions, Method, Uri};
use rights::{Caller, Denial, Need, Refusal, Rights, Secret, Share, Shares};
use ring::rand::{SystemRandom, generate};
use tonic::{Code, Status};

pub use self::authorizer::Authorizer;
pub(crate) use self::connections::claim_connection;
pub use self::guard::guard;
pub(crate) use self::guard::{CALLER, FORWARDED, caller_header};
pub(crate) use self::origin::{Client, note_origin};

/// The caller of a request, with its rights under one version of the policy. Cheap to clone.
///
/// The first field is `None` if the caller has all rights without a check. The second field has what is known about the
/// sender apart from its rights, for the slow log.
#[derive(Clone)]
pub struct Access(Option<Arc<Admitted>>, Option<Arc<Client>>);

struct Admitted {
    authorizer: Authorizer,
    caller: Caller,
    call: Uri,
    rights: Rights,
    /// The number of the policy version from which `rights` were computed.
    generation: u64,
}

impl Access {
    /// The access for the server's own work, which has all rights.
    pub const STORE: Self = Self(None, None);

    /// Returns the access that the port has given to a request. A main port without TLS checks nothing, so its callers
    /// get all rights.
    pub fn of(extensions: &Extensions) -> Self {
        let unguarded = || Self(None, extensions.get::<net::Caller>().map(|caller| Client::at(caller.ip())));
        extensions.get().cloned().unwrap_or_else(unguarded)
    }

    /// Returns the caller's rights. A check that is made directly on them leaves no line in the audit log.
    #[inline]
    pub fn rights(&self) -> &Rights {
        static ALL: Rights = Rights::ALL;
        self.0.as_ref().map_or(&ALL, |admitted| &admitted.rights)
    }

    /// Returns the caller. It is `None` for [`STORE`](Self::STORE), and at a main port without TLS.
    pub fn caller(&self) -> Option<&Caller> {
        Some(&self.0.as_ref()?.caller)
    }

    /// Returns the authorizer that has admitted the caller.
    pub fn issuer(&self) -> Option<&Authorizer> {
        Some(&self.0.as_ref()?.authorizer)
    }

    /// Returns whether a store makes the request for itself, and not for a client (J2). Without a known caller, that is
    /// assumed.
    pub fn is_store(&self) -> bool {
        self.caller().is_none_or(|caller| caller.port == rights::Port::Main && caller.identity.is_store())
    }

    /// Checks that the caller has the permission `need`.
    ///
    /// # Errors
    /// Why the caller lacks the permission. The refusal is also written to the audit log.
    #[inline]
    pub fn authorize(&self, need: Need<'_>) -> Result<(), Refusal> {
        self.rights().authorize(need).inspect_err(|refusal| {
            // If this server does not know the policy, the caller has done nothing wrong. So that is not audited.
            if *refusal != Refusal::UnknownPolicy {
                self.audit_refusal(refusal);
            }
        })
    }

    /// Takes `count` places of a server's limit, such as that of watches. They come out of the caller's *share*: the
    /// part of the limit that one user may hold (J19). If a user has used its share up, the audit log gets a line.
    pub(crate) fn take(&self, shares: &Shares, count: usize) -> Result<Share, Denial> {
        let user = self.rights().limited_user();
        if user.is_some()
            && let Some(authorizer) = self.issuer()
        {
            authorizer.report(shares);
        }
        let share = shares.take(user, count);
        if user.is_some() && share.is_err() {
            // The text of the denial has current counts. The audit log gets a fixed text, so that it can sum up
            // repeats.
            self.audit_refusal(&format!("the user has its share of the {}", shares.what()));
        }
        share
    }

    /// Computes the rights again if the policy has changed, and returns whether it has. A stream calls this before each
    /// message, because the stream may outlive its caller's rights (J7).
    #[inline]
    pub fn refresh(&mut self) -> bool {
        let Some(old) = self.0.as_ref().filter(|old| old.generation != old.authorizer.generation()) else {
            return false;
        };
        self.0 = old.authorizer.access(old.caller.clone(), old.call.clone()).0;
        true
    }

    /// Returns the number of the policy version behind these rights. The number is unique within this process.
    pub(crate) fn generation(&self) -> u64 {
        self.0.as_ref().map_or(0, |admitted| admitted.generation)
    }

    /// Returns the permission that the path of this gRPC call demands.
    pub(crate) fn need_of_call(&self) -> Need<'static> {
        self.0.as_ref().map_or(Need::Root, |own| table::need(own.caller.port, &Method::POST, own.call.path()))
    }

    /// Waits until the policy changes, and then computes the rights again.
    pub async fn changed(&mut self) {
        let Some(mut policies) = self.issuer().map(Authorizer::subscribe) else { return std::future::pending().await };
        while !self.refresh() {
            let _the_authorizer_lives = policies.changed().await;
        }
    }

    /// Waits until the caller lacks the permission `need`, and returns the refusal. Returns at once if it lacks it now.
    pub async fn revoked(mut self, need: Need<'_>) -> Refusal {
        loop {
            match self.authorize(need) {
                Ok(()) => self.changed().await,
                Err(refusal) => return refusal,
            }
        }
    }

    /// Writes a refusal or a failed login to the audit log, which sums up repeats.
    pub fn audit_refusal(&self, cause: &dyn Display) {
        self.0.iter().for_each(|admitted| admitted.authorizer.audit().refusal(admitted, cause));
    }

    /// Writes an admitted request to the audit log if it is an administrator's command. That is a POST or DELETE of
    /// plain HTTP, not of gRPC, from a caller with a certificate.
    fn audit_command(&self, method: &Method) {
        let Some(own) = self.0.as_ref().filter(|own| own.caller.port != rights::Port::Etcd) else { return };
        // The path of a gRPC call has a dot in its first part, the service's name. The content type is not used here,
        // because the caller could choose it to avoid the audit.
        let is_grpc = own.call.path().bytes().skip(1).find(|byte| matches!(byte, b'.' | b'/')) == Some(b'.');
        let is_command = !is_grpc && matches!(*method, Method::POST | Method::DELETE);
        if is_command && own.caller.identity.certificate().is_some() {
            own.authorizer.audit().command(own, method.as_str());
        }
    }

    /// Writes to the audit log that the caller reads the hashes of all passwords.
    pub fn audit_reading(&self) {
        self.0.iter().for_each(|admitted| admitted.authorizer.audit().command(admitted, "GET with hashes"));
    }

    /// Writes a change of the policy to the audit log.
    pub fn audit_change(&self, change: &dyn Display) {
        self.0.iter().for_each(|admitted| admitted.authorizer.audit().change(admitted, change));
    }
}

/// Converts a refusal into the gRPC status that the main port answers with.
pub fn denied(refusal: Refusal) -> Status {
    let code = if refusal == Refusal::UnknownPolicy { Code::Unavailable } else { Code::PermissionDenied };
    Status::new(code, refusal.to_string())
}

/// Returns random bytes for the salt of a password or for an auth token.
///
/// # Panics
/// When the system gives no random bytes.
pub fn random_secret() -> Secret {
    Secret(generate(&SystemRandom::new()).expect("the system has random bytes").expose())
}
