//! What a refused caller is told (J12).

use std::fmt;

pub use types::error::DENIED;

use crate::caller::READ_ONLY_PREFIX;
use crate::need::{Keys, Need, Shown};
use crate::policy::{DEFAULT_SPACE, HOLD, MONITOR, Policy, ROOT, SPACES};

const WAY_BACK: &str = "`raftyard ctl` with a server's certificate is always root";

/// Why a request is not served. It has had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The caller has neither an allowed certificate nor a token.
    Anonymous,
    /// The token is none, or no longer valid.
    BadToken,
    /// No user has the name of this certificate.
    NoUser(String),
    /// The certificate of this name may only read.
    ReadOnly(String),
    /// The user lacks a right or a role. The sentence names the user, the need, and the way out.
    Lacks(String),
    /// The server does not know the cluster's present policy. Unlike the others, this refusal is not final (J18).
    UnknownPolicy,
}

impl Refusal {
    pub(crate) fn lacks(user: &str, need: Need<'_>, policy: Option<&Policy>) -> Self {
        let of_role =
            |role| format!("lacks the role {role}: ask for `raftyard ctl user grant USER {role}`; {WAY_BACK}");
        let of_keys = |right, keys @ (Keys::One(start) | Keys::Range(start, _))| {
            let Some((space, _)) = policy.and_then(|policy| policy.split_record(start)) else {
                if keys == Keys::ALL {
                    return format!("may not {right} {keys}: ask for `raftyard ctl role grant ROLE RIGHT --all`");
                }
                return format!("may not {right} {keys}: ask for `raftyard ctl role grant ROLE RIGHT --prefix KEY`");
            };
            let name = space.strip_prefix(SPACES.as_bytes()).and_then(|name| name.strip_suffix(b"/"));
            format!(
                "may not {right} {keys}, in the space of leases {}: that needs `raftyard ctl role grant ROLE --leases SPACE`, \
                 and the right on each leased key; only root deletes a range there",
                Shown(name.unwrap_or(DEFAULT_SPACE.as_bytes()))
            )
        };
        let lack = match need {
            Need::Read(keys) => of_keys("read", keys),
            Need::Write(keys) => of_keys("write", keys),
            Need::Monitor => of_role(MONITOR),
            Need::MonitorKeys => of_keys("read", Keys::ALL),
            Need::Hold => of_role(HOLD),
            Need::Nothing | Need::User | Need::Writer | Need::Root => of_role(ROOT),
        };
        Self::Lacks(format!("the user {user:?} {lack}"))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self != Self::UnknownPolicy {
            f.write_str(DENIED)?;
        }
        match self {
            Self::Anonymous => f.write_str("the caller has no allowed certificate and no token: show one"),
            Self::BadToken => f.write_str("the token is not valid: log in again"),
            Self::NoUser(name) => {
                write!(f, "the certificate {name:?} has no user: ask for `raftyard ctl user add USER`; {WAY_BACK}")
            }
            Self::ReadOnly(name) if name.starts_with(READ_ONLY_PREFIX) => {
                write!(f, "the certificate {name:?} may only read: use one that was made without --read-only")
            }
            Self::ReadOnly(name) => write!(
                f,
                "the certificate {name:?} may only read, because security.cert-read-only-cn names it: \
                 use a certificate with a name in security.cert-allowed-cn"
            ),
            Self::Lacks(sentence) => f.write_str(sentence),
            Self::UnknownPolicy => f.write_str(
                "this server has not joined its cluster yet, has left it, or has lost its file POLICY, so it cannot \
                 check rights: ask another server; a new cluster needs `raftyard ctl init`, and `raftyard ctl health` says more",
            ),
        }
    }
}

impl std::error::Error for Refusal {}
