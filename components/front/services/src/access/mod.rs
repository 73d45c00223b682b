//! Authorization: who may make which request, at all ports of a server (J3).
//!
//! The [`Judge`] has the server's copy of the policy. A port asks it to [admit](Judge::admit) each request by its path.
//! That gives an [`Access`], which then judges the keys of each message.
//!
//! Invariants:
//! - Only root may use a path that `table` does not list.
//! - A server outside of its cluster gives clients no keys (J18).
//! - Each refusal for a lack of rights leaves a line in the audit.
//! - Judging never waits, and never asks another process (J6).
//!
//! Reading order: this file, `judge`, `table`, `guard`, `audit`, `origin`, `connections`.

mod audit;
mod connections;
mod guard;
mod judge;
mod origin;
mod table;

use std::fmt::Display;
use std::sync::Arc;

use axum::http::{Extensions, Method, Uri};
use rights::{Caller, Denial, Need, Refusal, Rights, Secret, Share, Shares};
use ring::rand::{SystemRandom, generate};
use tonic::{Code, Status};

pub(crate) use self::connections::claim_connection;
pub use self::guard::guard;
pub(crate) use self::guard::{CALLER, FORWARDED, caller_header};
pub use self::judge::Judge;
pub(crate) use self::origin::{Client, note_origin};

/// A call's caller, with its rights under one policy. Cheap to clone.
#[derive(Clone)]
pub struct Access(Option<Arc<Admitted>>, Option<Arc<Client>>);

struct Admitted {
    judge: Judge,
    caller: Caller,
    call: Uri,
    rights: Rights,
    /// That of the policy which has given `rights`.
    generation: u64,
}

impl Access {
    /// For the server's own work.
    pub const STORE: Self = Self(None, None);

    /// The access that the port has given to a request. A main port without TLS has no guard, and trusts all callers.
    pub fn of(extensions: &Extensions) -> Self {
        let unguarded = || Self(None, extensions.get::<net::Caller>().map(|caller| Client::at(caller.ip())));
        extensions.get().cloned().unwrap_or_else(unguarded)
    }

    /// The rights, for questions that leave no line in the audit.
    #[inline]
    pub fn rights(&self) -> &Rights {
        static ALL: Rights = Rights::ALL;
        self.0.as_ref().map_or(&ALL, |admitted| &admitted.rights)
    }

    /// The caller; `None` for [`STORE`](Self::STORE).
    pub fn caller(&self) -> Option<&Caller> {
        Some(&self.0.as_ref()?.caller)
    }

    /// The judge that has admitted the caller.
    pub fn issuer(&self) -> Option<&Judge> {
        Some(&self.0.as_ref()?.judge)
    }

    /// Whether another store makes the call for itself (J2).
    pub fn is_store(&self) -> bool {
        self.caller().is_none_or(|caller| caller.port == rights::Port::Main && caller.identity.is_store())
    }

    /// # Errors
    /// Why the need is not met. The audit has it too.
    #[inline]
    pub fn judge(&self, need: Need<'_>) -> Result<(), Refusal> {
        self.rights().judge(need).inspect_err(|refusal| {
            // That is the server's lack, and says nothing about the caller.
            if *refusal != Refusal::UnknownPolicy {
                self.audit_refusal(refusal);
            }
        })
    }

    /// Takes a part of a bound for the caller (J19). The audit has a user's denial.
    pub(crate) fn take(&self, shares: &Shares, count: usize) -> Result<Share, Denial> {
        let user = self.rights().limited_user();
        if user.is_some()
            && let Some(judge) = self.issuer()
        {
            judge.report(shares);
        }
        let share = shares.take(user, count);
        if user.is_some() && share.is_err() {
            // The sentence has counts, which would keep the audit from summing its repeats.
            self.audit_refusal(&format!("the user has its share of the {}", shares.what()));
        }
        share
    }

    /// Takes the newest policy, and says whether that is another one. A stream calls it before each message (J7).
    #[inline]
    pub fn refresh(&mut self) -> bool {
        let Some(old) = self.0.as_ref().filter(|old| old.generation != old.judge.generation()) else { return false };
        self.0 = old.judge.access(old.caller.clone(), old.call.clone()).0;
        true
    }

    /// Tells the policy of these rights from all others of this process.
    pub(crate) fn generation(&self) -> u64 {
        self.0.as_ref().map_or(0, |admitted| admitted.generation)
    }

    /// What the path of a call of gRPC needs.
    pub(crate) fn need_of_call(&self) -> Need<'static> {
        self.0.as_ref().map_or(Need::Root, |own| table::need(own.caller.port, &Method::POST, own.call.path()))
    }

    /// Waits for another policy, and takes it.
    pub async fn changed(&mut self) {
        let Some(mut policies) = self.issuer().map(Judge::subscribe) else { return std::future::pending().await };
        while !self.refresh() {
            let _the_judge_lives = policies.changed().await;
        }
    }

    /// Waits until the need is not met, which may be now.
    pub async fn revoked(mut self, need: Need<'_>) -> Refusal {
        loop {
            match self.judge(need) {
                Ok(()) => self.changed().await,
                Err(refusal) => return refusal,
            }
        }
    }

    /// Notes a refusal or a failed login. Repeats are summed.
    pub fn audit_refusal(&self, cause: &dyn Display) {
        self.0.iter().for_each(|admitted| admitted.judge.audit().refusal(admitted, cause));
    }

    /// Notes an admitted request if it is an operator's command: a POST or DELETE by a certificate, outside of gRPC.
    fn audit_command(&self, method: &Method) {
        let Some(own) = self.0.as_ref().filter(|own| own.caller.port != rights::Port::Etcd) else { return };
        // The path tells gRPC by the dot in its service's name. A header would be the caller's choice.
        let is_grpc = own.call.path().bytes().skip(1).find(|byte| matches!(byte, b'.' | b'/')) == Some(b'.');
        let is_command = !is_grpc && matches!(*method, Method::POST | Method::DELETE);
        if is_command && own.caller.identity.certificate().is_some() {
            own.judge.audit().command(own, method.as_str());
        }
    }

    /// Notes that the caller reads the hashes of all passwords.
    pub fn audit_reading(&self) {
        self.0.iter().for_each(|admitted| admitted.judge.audit().command(admitted, "GET with hashes"));
    }

    /// Notes a change of the policy.
    pub fn audit_change(&self, change: &dyn Display) {
        self.0.iter().for_each(|admitted| admitted.judge.audit().change(admitted, change));
    }
}

/// A refusal as the main port's gRPC tells it.
pub fn denied(refusal: Refusal) -> Status {
    let code = if refusal == Refusal::UnknownPolicy { Code::Unavailable } else { Code::PermissionDenied };
    Status::new(code, refusal.to_string())
}

/// For salts and tokens.
///
/// # Panics
/// When the system gives no random bytes.
pub fn random_secret() -> Secret {
    Secret(generate(&SystemRandom::new()).expect("the system has random bytes").expose())
}
