//! Users, roles and rights: the policy of a cluster, its changes, and the authorizer of all ports (J1 to J3).
//!
//! A [`Policy`] is plain data. [`Rules`] finds the [`Rights`] of a [`Caller`] in a policy, and these authorize each
//! [`Need`].
//!
//! Invariants:
//! - While rights are off, only a read-only mark, a missing certificate or a quota refuses a request.
//! - A range is allowed as a whole, or refused (J11).
//! - No `Debug` and no `Display` of this crate shows a secret.
//!
//! This crate must never read a clock or draw a random number.
//!
//! Reading order: `need`, `secret`, `policy`, `change`, `caller`, `ranges`, `quota`, `rules`, `refusal`,
//! `shares`.

mod caller;
mod change;
mod need;
mod policy;
mod quota;
mod ranges;
mod refusal;
mod rules;
mod secret;
mod shares;

pub use self::caller::{Caller, Certificate, Identity, Port, READ_ONLY_PREFIX};
pub use self::change::{Change, ChangeError, MAX_NAME_BYTES, MAX_POLICY_BYTES, MAX_SPACES};
pub use self::need::{Keys, Need};
pub use self::policy::{
    DEFAULT_SPACE, ETCD_KEYS, Grant, HOLD, Key, MONITOR, Policy, Quota, ROOT, Right, SPACES, Scope, User, etcd_range,
    named_space_of,
};
pub use self::quota::{FullPrefixes, MAX_QUOTAS, MIN_QUOTA_BYTES, NamedPrefix, QUOTA_EXCEEDED, QuotaUsage, Used};
pub use self::refusal::{DENIED, Refusal};
pub use self::rules::{Rights, Rules};
pub use self::secret::{Password, Secret};
pub use self::shares::{Denial, Holding, Share, Shares};
