//! Policies, callers and random keys.

use rights::{Caller, Certificate, Change, ChangeError, Identity, Key, Password, Policy, Port, Right, Scope, Secret};
use types::range::copied;
use types::seed::Rng;

pub use crate::model::pick;

pub const LEASES: &str = "raftyard/leases/";

/// A policy, and the server that changes it.
pub struct Server {
    pub policy: Policy,
    pub lease_prefix: Option<&'static str>,
    random: Rng,
}

impl Server {
    /// Has the user "admin" with the role root. Rights are off.
    pub fn new(lease_prefix: Option<&'static str>) -> Self {
        let mut server = Self { policy: Policy::default(), lease_prefix, random: Rng::new(1) };
        server.change(add_user("admin", &["root"])).unwrap();
        server
    }

    pub fn change(&mut self, change: Change) -> Result<(), ChangeError> {
        let mut random = || Secret(std::array::from_fn(|_| self.random.next_u64() as u8));
        self.policy = self.policy.changed(change, self.lease_prefix, &mut random)?;
        Ok(())
    }

    pub fn enable(&mut self) {
        self.change(Change::Enable { force: false }).unwrap();
    }
}

/// The user has a password, and so a token.
pub fn add_user(name: &str, roles: &[&str]) -> Change {
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    Change::AddUser { user: name.to_owned(), password: Some(Password::default()), roles, confine: None }
}

pub fn grant(role: &str, right: Right, scope: Scope) -> Change {
    Change::Grant { role: role.to_owned(), scope, right, add_role: true }
}

pub fn key(bytes: impl AsRef<[u8]>) -> Key {
    Key(copied(bytes))
}

pub fn certificate(name: &str) -> Certificate {
    Certificate { name: name.into(), is_read_only: false, is_store: false }
}

pub fn caller(port: Port, name: &str) -> Caller {
    Caller { port, identity: Identity::Certificate(certificate(name)), ..Caller::default() }
}

/// There are so few words that ranges often touch each other.
pub fn word(rng: &mut Rng) -> Vec<u8> {
    (0..rng.below(3)).map(|_| pick(rng, b"\0abm\xff")).collect()
}

/// Often at the border of a closed range.
pub fn stored_key(rng: &mut Rng) -> Vec<u8> {
    let near = ["etcd", "etcd/", "etcd/k0", "etcd0", "raftyard/", "raftyard0", "m/", "m0", "raftyard/spaces/s", LEASES];
    let near = pick(rng, &near);
    [pick(rng, &["", "", "etcd/k/", near]).as_bytes(), &word(rng)].concat()
}

pub fn scope(rng: &mut Rng) -> Scope {
    match rng.below(16) {
        0 => Scope::All,
        1..=4 => Scope::Leases(pick(rng, &["default", "s", "st"]).to_owned()),
        5..=7 => Scope::Etcd(key(word(rng)), key(word(rng))),
        8..=10 => Scope::Range(key(stored_key(rng)), key(stored_key(rng))),
        _ => Scope::Range(key(word(rng)), key(word(rng))),
    }
}

pub fn right(rng: &mut Rng) -> Right {
    pick(rng, &[Right::Read, Right::Write, Right::ReadWrite, Right::ReadWrite])
}

/// Changes, adds or removes a byte, or cuts the rest off.
pub fn damaged(rng: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let at = rng.below(bytes.len() as u64) as usize;
    let byte = if rng.one_in(4) { rng.next_u64() as u8 } else { pick(rng, &bytes) };
    match rng.below(8) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at, byte),
        2 => drop(bytes.drain(at..=at)),
        _ => bytes[at] = byte,
    }
    bytes
}
