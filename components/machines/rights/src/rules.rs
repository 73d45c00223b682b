//! The authorizer (J3).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use types::KeyRange;

use crate::caller::{Caller, Identity, Port};
use crate::need::{Keys, Need};
use crate::policy::{HOLD, MONITOR, Policy, ROOT, Right, Scope};
use crate::quota::FullPrefixes;
use crate::ranges::Ranges;
use crate::refusal::Refusal;

/// A policy in the form for authorization.
#[derive(Default)]
pub struct Rules {
    policy: Arc<Policy>,
    full: FullPrefixes,
    /// Each is made at the user's first request: many users may share a large role.
    users: BTreeMap<String, OnceLock<Arc<Granted>>>,
}

/// The sum of a user's roles.
struct Granted {
    policy: Arc<Policy>,
    name: Arc<str>,
    is_root: bool,
    read: Ranges,
    /// Outside the closed ranges.
    write: Ranges,
    write_in_spaces: Ranges,
    write_at_etcd: Ranges,
    confine: Option<KeyRange>,
}

/// What one caller may do under one policy.
#[derive(Clone)]
pub struct Rights {
    holder: Holder,
    port: Port,
    /// The name of a certificate that may only read.
    read_only: Option<Arc<str>>,
}

#[derive(Clone)]
enum Holder {
    /// A store, or any accepted caller while rights are off.
    Trusted,
    User(Arc<Granted>),
    Anonymous(Refusal),
}

impl Rules {
    /// Takes little time, however many grants the policy has.
    pub fn new(policy: Policy) -> Self {
        let users = policy.users.keys().map(|name| (name.clone(), OnceLock::new())).collect();
        Self { users, full: FullPrefixes::of(&policy), policy: policy.into() }
    }

    /// The prefixes that have used their quotas (J21).
    pub fn full_prefixes(&self) -> &FullPrefixes {
        &self.full
    }

    /// The policy.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Finds the caller's user (J1).
    pub fn rights_of(&self, caller: &Caller) -> Rights {
        let is_on = self.policy.enabled;
        let holder = match (&caller.identity, caller.token.as_ref().filter(|_| is_on)) {
            (_, Some(token)) => {
                self.policy.user_of(token).map_or(Holder::Anonymous(Refusal::BadToken), |name| self.user(name))
            }
            (Identity::Anonymous, None) => Holder::Anonymous(Refusal::Anonymous),
            (Identity::Plain, None) if is_on && caller.port == Port::Etcd => Holder::Anonymous(Refusal::Anonymous),
            (Identity::Certificate(shown), None) if is_on && !shown.is_store => self.user(&shown.name),
            (Identity::Plain | Identity::Certificate(_), None) => Holder::Trusted,
        };
        let read_only = caller.identity.certificate().filter(|shown| shown.is_read_only);
        Rights { holder, port: caller.port, read_only: read_only.map(|shown| Arc::clone(&shown.name)) }
    }

    fn user(&self, name: &str) -> Holder {
        match self.users.get(name) {
            Some(granted) => Holder::User(Arc::clone(granted.get_or_init(|| Granted::new(&self.policy, name).into()))),
            None => Holder::Anonymous(Refusal::NoUser(name.to_owned())),
        }
    }
}

impl Granted {
    fn new(policy: &Arc<Policy>, name: &str) -> Self {
        let user = &policy.users[name];
        let open = Ranges::from_iter(policy.closed()).complement();
        let [mut read, mut write, mut write_in_spaces, mut write_at_etcd] = [const { Vec::new() }; 4];
        for grant in user.roles.iter().filter_map(|role| policy.roles.get(role)).flatten() {
            let Some(range) = policy.range_of(&grant.scope) else { continue };
            // A range was checked at its grant, but the prefix of leases may have changed since then.
            match grant.scope {
                _ if grant.right == Right::Write => {}
                Scope::Range(..) => read.extend(open.within(&range)),
                Scope::All | Scope::Etcd(..) | Scope::Leases(_) => read.push(range.clone()),
            }
            match grant.scope {
                _ if grant.right == Right::Read => {}
                Scope::All | Scope::Range(..) => write.extend(open.within(&range)),
                Scope::Etcd(..) => write_at_etcd.push(range),
                Scope::Leases(_) => write_in_spaces.push(range),
            }
        }
        let read = Ranges::from_iter(read);
        let readable = |ranges: Vec<KeyRange>| ranges.iter().flat_map(|range| read.within(range)).collect();
        Self {
            policy: Arc::clone(policy),
            name: name.into(),
            is_root: user.roles.contains(ROOT),
            write: readable(write),
            write_in_spaces: readable(write_in_spaces),
            write_at_etcd: Ranges::from_iter(write_at_etcd),
            read,
            confine: user.confine.as_ref().map(|prefix| KeyRange::prefix(&prefix.0)),
        }
    }

    fn allows(&self, need: Need<'_>, port: Port) -> bool {
        let has_role = |role| self.policy.users[&*self.name].roles.contains(role);
        match need {
            Need::Nothing | Need::User | Need::Writer => true,
            Need::Read(keys) => self.read.covers(keys) || self.may_read_ownership(keys),
            Need::Write(keys) if port == Port::Etcd => self.write_at_etcd.covers(keys),
            Need::Write(keys) => self.write.covers(keys) || self.may_write_record(keys),
            Need::Monitor => has_role(MONITOR),
            Need::MonitorKeys => has_role(MONITOR) && self.read.covers(Keys::ALL),
            Need::Hold => has_role(HOLD),
            Need::Root => false,
        }
    }

    /// Each `add` reads `o/key`, also in a program without leases (J14).
    fn may_read_ownership(&self, keys: Keys<'_>) -> bool {
        let Keys::One(record) = keys else { return false };
        let key = self.policy.split_record(record).and_then(|(_, rest)| rest.strip_prefix(b"o/"));
        key.is_some_and(|key| self.read.covers(Keys::One(key)))
    }

    /// A reaper writes the key that `k/id/key` or `o/key` names, and checks no rights. A range may have such records
    /// for the keys of other users (J14).
    fn may_write_record(&self, keys: Keys<'_>) -> bool {
        let Keys::One(record) = keys else { return false };
        let Some((space, rest)) = self.policy.split_record(record).filter(|_| self.write_in_spaces.covers(keys)) else {
            return false;
        };
        let key = match rest {
            [b'o', b'/', key @ ..] => key,
            [b'k', b'/', rest @ ..] => rest.get(size_of::<u64>()..).unwrap_or_default(),
            _ => return true,
        };
        match self.policy.split_record(key) {
            Some((other, rest)) => other == space && rest.starts_with(b"q/"),
            None => self.write.covers(Keys::One(key)),
        }
    }
}

impl Rights {
    /// The rights of a store.
    pub const ALL: Self = Self { holder: Holder::Trusted, port: Port::Main, read_only: None };

    /// The rights of a client at a server that does not know the policy (J18).
    pub const UNKNOWN: Self =
        Self { holder: Holder::Anonymous(Refusal::UnknownPolicy), port: Port::Main, read_only: None };

    /// Whether every need is met.
    #[inline]
    pub fn is_root(&self) -> bool {
        self.read_only.is_none()
            && match &self.holder {
                Holder::Trusted => true,
                Holder::User(granted) => granted.is_root,
                Holder::Anonymous(_) => false,
            }
    }

    /// Whether a need is met.
    pub fn allows(&self, need: Need<'_>) -> bool {
        self.mark_against(need).is_none()
            && match &self.holder {
                Holder::Trusted => true,
                Holder::User(granted) => granted.is_root || granted.allows(need, self.port),
                Holder::Anonymous(_) => need == Need::Nothing,
            }
    }

    /// # Errors
    /// Why a need is not met.
    #[inline]
    pub fn authorize(&self, need: Need<'_>) -> Result<(), Refusal> {
        if self.allows(need) { Ok(()) } else { Err(self.refusal(need)) }
    }

    #[cold]
    fn refusal(&self, need: Need<'_>) -> Refusal {
        match (&self.holder, self.mark_against(need)) {
            (Holder::Anonymous(refusal), _) => refusal.clone(),
            (_, Some(name)) => Refusal::ReadOnly(name.to_owned()),
            _ if need == Need::MonitorKeys && !self.allows(Need::Monitor) => self.refusal(Need::Monitor),
            (_, None) => Refusal::lacks(self.user().unwrap_or_default(), need, self.granted().map(|own| &*own.policy)),
        }
    }

    /// The name of a read-only certificate that forbids the need.
    fn mark_against(&self, need: Need<'_>) -> Option<&str> {
        self.read_only.as_deref().filter(|_| matches!(need, Need::Writer | Need::Write(_) | Need::Hold | Need::Root))
    }

    #[inline]
    fn granted(&self) -> Option<&Granted> {
        if let Holder::User(granted) = &self.holder { Some(granted) } else { None }
    }

    /// The name of the user. `None` for a store, for an anonymous caller, and while rights are off.
    pub fn user(&self) -> Option<&str> {
        self.shared_user().map(|name| &**name)
    }

    /// The same, for keeping.
    #[inline]
    pub fn shared_user(&self) -> Option<&Arc<str>> {
        Some(&self.granted()?.name)
    }

    /// The same, unless the user is root. Only such a user has shares (J19).
    #[inline]
    pub fn limited_user(&self) -> Option<&Arc<str>> {
        self.shared_user().filter(|_| !self.is_root())
    }

    /// The range to which each scan is cut, before it is authorized (J11).
    pub fn confinement(&self) -> Option<&KeyRange> {
        self.granted()?.confine.as_ref()
    }
}
