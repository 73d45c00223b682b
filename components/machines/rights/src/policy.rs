//! The users and roles of a cluster (J5). The record, the gossip and the HTTP path all carry them as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{KeyRange, etcd_keys, successor};

use crate::need::Keys;
use crate::secret::{Password, Secret};

/// The built-in role that may do everything.
pub const ROOT: &str = "root";
/// The built-in role that sees the state of the cluster, and no values.
pub const MONITOR: &str = "raftyard:monitor";
/// The built-in role that may keep old versions from being collected.
pub const HOLD: &str = "raftyard:hold";
/// The space of leases below `txn.lease-prefix` (J14).
pub const DEFAULT_SPACE: &str = "default";
/// The other spaces lie below this prefix.
pub const SPACES: &str = "raftyard/spaces/";
/// The keys of the etcd port are stored below this prefix.
pub const ETCD_KEYS: &[u8] = etcd_keys::KEYS;

/// Who may do what.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Rises with each change. Zero for a cluster that never had a policy.
    pub revision: u64,
    /// Whether requests are authorized by it.
    pub enabled: bool,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The grants of each role, sorted. A built-in role needs no entry.
    pub roles: BTreeMap<String, Vec<Grant>>,
    /// The spaces of leases that were ever granted, except the default one.
    pub spaces: BTreeSet<String>,
    /// The prefix of the default space. `None` in a raw cluster, which has no closed ranges.
    pub lease_prefix: Option<String>,
    /// Whether rights were turned on by force, although other machines reached a port without TLS (J22). Release 0.4
    /// has not noted that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allows_open_ports: Option<bool>,
    /// By stored prefix (J21).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quotas: BTreeMap<Key, Quota>,
}

/// A user. Its name is the common name of its certificate, or the name of its login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The names of its roles.
    pub roles: BTreeSet<String>,
    /// `None` for a user that only has a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Password>,
    /// The secret of its token (J16). Only a user with a password has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// Each scan of the user is cut to this prefix (J11).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confine: Option<Key>,
}

/// The space that the keys with one prefix may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Quota {
    /// For one replica, with the old versions that the GC safe point keeps.
    pub bytes: u64,
    /// Whether puts are refused. The coordinator's leader sets this by its measurements.
    pub is_full: bool,
    /// A timestamp of the last change of `is_full`.
    pub since: u64,
}

/// A right on some keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    /// The keys.
    pub scope: Scope,
    /// The right.
    pub right: Right,
}

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Gets, scans and watches.
    Read,
    /// Puts and deletes. The main port also demands `Read`, because conflicts and locks tell of values.
    Write,
    /// Both.
    ReadWrite,
}

impl Grant {
    /// The grant that means the same in etcd; `None` for other keys than those of the etcd port.
    pub fn for_etcd(&self) -> Option<Self> {
        let Scope::Etcd(key, end) = &self.scope else { return None };
        // etcd takes an empty start for one behind all keys. No key lies below a zero byte.
        let key = if key.0.is_empty() { Key(Bytes::from_static(&[0])) } else { key.clone() };
        Some(Self { scope: Scope::Etcd(key, end.clone()), right: self.right })
    }
}

/// The keys of a grant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// All keys. The closed ranges can only be read.
    All,
    /// Stored keys from a start to an end, outside the closed ranges. An empty end is open.
    Range(Key, Key),
    /// Keys of the etcd port, by etcd's `key` and `range_end`.
    Etcd(Key, Key),
    /// The records of a space of leases, by its name (J14).
    Leases(String),
}

/// Bytes, which JSON shows in Base64.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Key(pub Bytes);

impl From<Key> for String {
    fn from(key: Key) -> Self {
        BASE64_STANDARD.encode(key.0)
    }
}

impl TryFrom<String> for Key {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self(BASE64_STANDARD.decode(text)?.into()))
    }
}

impl From<KeyRange> for Scope {
    fn from(range: KeyRange) -> Self {
        Self::Range(Key(range.start), Key(range.end))
    }
}

/// The stored keys of etcd's `key` and `range_end`. An open end stops at the end of etcd's keys.
pub fn etcd_range(key: &[u8], range_end: &[u8]) -> KeyRange {
    let start = [ETCD_KEYS, key].concat();
    let end = match range_end {
        [] => successor(&start),
        [0] => KeyRange::prefix(ETCD_KEYS).end,
        end => [ETCD_KEYS, end].concat().into(),
    };
    KeyRange::new(start, end)
}

impl Policy {
    /// Stands in for a server's lost copy. No real policy has rights on at revision 0.
    pub fn lost() -> Self {
        Self { enabled: true, ..Self::default() }
    }

    /// Whether this is [`Policy::lost`].
    pub fn is_lost(&self) -> bool {
        self.enabled && self.revision == 0
    }

    /// The bytes of the record.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a policy is plain data").into()
    }

    /// # Errors
    /// When the bytes are no policy.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    /// The policy for people. It still shows which users have a password, and of which kind.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        for user in self.users.values_mut() {
            user.token = None;
            user.password = user.password.map(Password::without_secrets);
        }
        self
    }

    /// The policy for a backup (J23). A token is as good as its password, and an enabling makes new ones anyway.
    #[must_use]
    pub fn without_tokens(mut self) -> Self {
        self.users.values_mut().for_each(|user| user.token = None);
        self
    }

    /// The answer to a user's login. `None` if the user has no password.
    pub fn token_of(&self, user: &str) -> Option<String> {
        Some(BASE64_URL_SAFE_NO_PAD.encode([&self.users.get(user)?.token?.0, user.as_bytes()].concat()))
    }

    /// The user of a token that is still valid.
    pub(crate) fn user_of(&self, token: &[u8]) -> Option<&str> {
        let mut bytes = [0; size_of::<Secret>() + crate::MAX_NAME_BYTES];
        let length = BASE64_URL_SAFE_NO_PAD.decode_slice(token, &mut bytes).ok()?;
        let (secret, name) = bytes[..length].split_first_chunk()?;
        let (name, user) = self.users.get_key_value(str::from_utf8(name).ok()?)?;
        (user.token == Some(Secret(*secret))).then_some(name)
    }

    /// The prefix of a space's records. `None` if the policy has no such space.
    pub fn space_prefix(&self, name: &str) -> Option<String> {
        if name == DEFAULT_SPACE {
            return self.lease_prefix.clone();
        }
        self.spaces.contains(name).then(|| format!("{SPACES}{name}/"))
    }

    /// Parts a record of leases into the prefix of its space and the rest. `None` for any other key.
    pub fn split_record<'a>(&self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let default = self.lease_prefix.as_ref()?.as_bytes();
        let space = named_space_of(key).or_else(|| key.starts_with(default).then_some(default))?;
        Some(key.split_at(space.len()))
    }

    /// The ranges whose records the servers act on.
    pub(crate) fn closed(&self) -> Vec<KeyRange> {
        self.lease_prefix
            .iter()
            .flat_map(|leases| [etcd_keys::ALL, b"raftyard/", leases.as_bytes()])
            .map(KeyRange::prefix)
            .collect()
    }

    /// The stored keys of a scope. `None` for an unknown space.
    pub(crate) fn range_of(&self, scope: &Scope) -> Option<KeyRange> {
        match scope {
            Scope::All => Some(KeyRange::all()),
            Scope::Range(start, end) => Some(KeyRange::new(start.0.clone(), end.0.clone())),
            Scope::Etcd(key, range_end) => Some(etcd_range(&key.0, &range_end.0)),
            Scope::Leases(name) => self.space_prefix(name).map(KeyRange::prefix),
        }
    }
}

/// The prefix of the space below [`SPACES`] in which a key lies.
pub fn named_space_of(key: &[u8]) -> Option<&[u8]> {
    let name = key.strip_prefix(SPACES.as_bytes())?.iter().position(|byte| *byte == b'/')?;
    Some(&key[..=SPACES.len() + name])
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::ReadWrite => "readwrite",
        })
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => Keys::ALL.fmt(f),
            Self::Range(start, end) => Keys::Range(&start.0, &end.0).fmt(f),
            Self::Etcd(key, end) => match &end.0[..] {
                [] => write!(f, "{} of the etcd port", Keys::One(&key.0)),
                [0] => write!(f, "{} of the etcd port", Keys::Range(&key.0, &[])),
                end => write!(f, "{} of the etcd port", Keys::Range(&key.0, end)),
            },
            Self::Leases(name) => write!(f, "the leases of the space {name:?}"),
        }
    }
}
