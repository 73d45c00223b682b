//! The changes of a policy, for `ctl` and for etcd's Auth API alike.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use types::KeyRange;
use types::limits::MAX_KEY_BYTES;
use types::range::is_unprintable;
use types::units::Size;

use crate::need::Keys;
use crate::policy::{DEFAULT_SPACE, Grant, HOLD, Key, MONITOR, Policy, ROOT, Right, SPACES, Scope, User};
use crate::quota::{MAX_QUOTAS, MIN_QUOTA_BYTES, NamedPrefix};
use crate::secret::{Password, Secret};

/// The largest record of a policy.
pub const MAX_POLICY_BYTES: usize = 256 << 10;
/// The longest name of a user, a role or a space.
pub const MAX_NAME_BYTES: usize = 256;
/// The most spaces of leases. Each has a reaper at each server.
pub const MAX_SPACES: usize = 64;

/// One step from a policy to the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "`Display` below has the sentence for each change")]
pub enum Change {
    AddUser {
        user: String,
        password: Option<Password>,
        roles: Vec<String>,
        confine: Option<Key>,
    },
    DeleteUser {
        user: String,
    },
    SetPassword {
        user: String,
        password: Option<Password>,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        role: String,
    },
    DeleteRole {
        role: String,
    },
    /// Replaces the role's grant on the same scope. With `add_role`, a missing role is added.
    Grant {
        role: String,
        scope: Scope,
        right: Right,
        add_role: bool,
    },
    Revoke {
        role: String,
        scope: Scope,
    },
    /// `force` passes two checks of the servers (J8).
    Enable {
        force: bool,
    },
    Disable,
    /// Gives the users, roles and spaces of a backup to a cluster that has no users and no roles (J23).
    Restore {
        saved: Box<Policy>,
    },
    /// Adds those users and roles of an etcd snapshot that the cluster lacks (M5).
    Import {
        saved: Box<Policy>,
    },
    /// Replaces the users, roles and quotas of a standby by those of its primary (M14).
    Copy {
        saved: Box<Policy>,
    },
    SetQuota {
        prefix: Key,
        bytes: u64,
    },
    RemoveQuota {
        prefix: Key,
    },
}

/// Why a policy has not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "each error has its sentence")]
pub enum ChangeError {
    #[error("the user {0:?} exists already: choose another name, or delete that user")]
    UserExists(String),
    #[error("there is no user {0:?}: `raftyard ctl user list` shows all")]
    NoUser(String),
    #[error("the role {0:?} exists already: choose another name, or delete that role")]
    RoleExists(String),
    #[error("there is no role {0:?}: `raftyard ctl role list` shows all")]
    NoRole(String),
    #[error("the user does not have the role {0:?}: `raftyard ctl user list` shows its roles")]
    RoleNotGranted(String),
    #[error("the role has no grant on exactly {0}: `raftyard ctl role list` shows its grants")]
    NotGranted(Scope),
    #[error("with rights on, one user must have the role root: run `raftyard ctl user add NAME --role root` first")]
    NoRoot,
    #[error("the range of the grant has no keys: give an end above its start")]
    EmptyRange,
    #[error("{0}")]
    Invalid(String),
}

impl Policy {
    /// The policy after a change. `lease_prefix` is the server's setting, and `None` in a raw cluster. A change without
    /// an effect keeps the revision.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn changed(
        &self,
        change: Change,
        lease_prefix: Option<&str>,
        random: &mut dyn FnMut() -> Secret,
    ) -> Result<Self, ChangeError> {
        let mut next = self.clone();
        // With rights on, users may have written below another prefix. No reaper may take those keys for records.
        if !self.enabled {
            next.lease_prefix = lease_prefix.map(str::to_owned);
        }
        next.apply(change, random)?;
        if next.enabled && !next.users.values().any(|user| user.roles.contains(ROOT)) {
            return Err(ChangeError::NoRoot);
        }
        next.revision += u64::from(next != *self);
        // A full policy can still be turned off.
        if next.enabled == self.enabled && next.encode().len() > MAX_POLICY_BYTES {
            return Err(ChangeError::Invalid(format!(
                "users, roles and quotas would take more than {MAX_POLICY_BYTES} bytes: delete some, or grant wider prefixes"
            )));
        }
        Ok(next)
    }

    fn apply(&mut self, change: Change, random: &mut dyn FnMut() -> Secret) -> Result<(), ChangeError> {
        match change {
            Change::AddUser { user, password, roles, confine } => {
                check_name("user", &user)?;
                roles.iter().try_for_each(|role| self.check_role(role))?;
                let new = User { roles: roles.into_iter().collect(), password, token: None, confine };
                if self.users.insert(user.clone(), new).is_some() {
                    return Err(ChangeError::UserExists(user));
                }
            }
            Change::DeleteUser { user } => drop(self.users.remove(&user).ok_or(ChangeError::NoUser(user))?),
            Change::SetPassword { user, password } => {
                let user = self.user(user)?;
                (user.password, user.token) = (password, None);
            }
            Change::GrantRole { user, role } => {
                self.user(user)?.roles.insert(role.clone());
                self.check_role(&role)?;
            }
            Change::RevokeRole { user, role } => {
                self.user(user)?.roles.take(&role).ok_or(ChangeError::RoleNotGranted(role))?;
            }
            Change::AddRole { role } => self.add_role(role)?,
            Change::DeleteRole { role } => {
                self.users.values_mut().for_each(|user| drop(user.roles.take(&role)));
                self.roles.remove(&role).ok_or(ChangeError::NoRole(role))?;
            }
            Change::Grant { role, scope, right, add_role } => {
                self.admit(&scope)?;
                if add_role && !self.roles.contains_key(&role) {
                    self.add_role(role.clone())?;
                }
                let grants = self.grants(role)?;
                grants.retain(|grant| grant.scope != scope);
                grants.push(Grant { scope, right });
                grants.sort();
            }
            Change::Revoke { role, scope } => {
                let grants = self.grants(role)?;
                let at = grants.iter().position(|grant| grant.scope == scope);
                grants.remove(at.ok_or(ChangeError::NotGranted(scope))?);
            }
            Change::Enable { .. } if self.enabled => {}
            Change::Enable { .. } => {
                if self.lease_prefix.iter().any(|own| KeyRange::prefix(own).overlaps(&KeyRange::prefix(SPACES))) {
                    return Err(ChangeError::Invalid(format!("txn.lease-prefix overlaps {SPACES}: choose another")));
                }
                self.enabled = true;
                self.users.values_mut().for_each(|user| user.token = None);
            }
            Change::Disable => self.enabled = false,
            Change::Restore { .. } if !self.users.is_empty() || !self.roles.is_empty() => {
                return Err(ChangeError::Invalid("the cluster has users or roles already: delete them first".into()));
            }
            Change::Restore { saved } | Change::Import { saved } => self.import(*saved, random)?,
            Change::Copy { saved } => self.copy(*saved, random)?,
            Change::SetQuota { prefix, bytes } => self.set_quota(prefix, bytes)?,
            Change::RemoveQuota { prefix } => {
                let missing = format!("{} has no quota: `raftyard ctl quota list` shows all", NamedPrefix(&prefix.0));
                self.quotas.remove(&prefix).ok_or(ChangeError::Invalid(missing))?;
            }
        }
        for user in self.users.values_mut().filter(|user| user.password.is_some()) {
            user.token.get_or_insert_with(&mut *random);
        }
        Ok(())
    }

    /// Each part passes the checks of its own change, because a backup may have been edited.
    fn import(&mut self, mut saved: Policy, random: &mut dyn FnMut() -> Secret) -> Result<(), ChangeError> {
        saved.users.retain(|name, _| !self.users.contains_key(name));
        saved.spaces.into_iter().try_for_each(|space| self.admit(&Scope::Leases(space)))?;
        for (role, mut grants) in saved.roles {
            grants.sort();
            let Some(present) = self.roles.get(&role) else {
                self.add_role(role.clone())?;
                grants.iter().try_for_each(|grant| self.admit(&grant.scope))?;
                self.roles.insert(role, grants);
                continue;
            };
            // A file has no grants of the main port. A new user must not gain them by the name of its role.
            let has_new_user = saved.users.values().any(|user| user.roles.contains(&role));
            let compared =
                present.iter().filter_map(|grant| grant.for_etcd().or_else(|| has_new_user.then(|| grant.clone())));
            if role != ROOT && BTreeSet::from_iter(compared) != BTreeSet::from_iter(grants) {
                return Err(ChangeError::Invalid(format!(
                    "the cluster has the role {role:?} with other grants: make them equal, or delete that role"
                )));
            }
        }
        saved.users.into_iter().try_for_each(|(user, User { roles, password, confine, .. })| {
            self.apply(Change::AddUser { user, password, roles: roles.into_iter().collect(), confine }, random)
        })
    }

    /// The switch stays. So do the tokens of unchanged passwords, and the marks of the quotas.
    fn copy(&mut self, mut saved: Policy, random: &mut dyn FnMut() -> Secret) -> Result<(), ChangeError> {
        let (users, quotas) = (std::mem::take(&mut self.users), std::mem::take(&mut saved.quotas));
        self.roles.clear();
        self.import(saved, random)?;
        for (name, user) in &mut self.users {
            let unchanged = users.get(name).filter(|old| old.password == user.password);
            user.token = unchanged.map_or(user.token, |old| old.token);
        }
        self.quotas.retain(|prefix, _| quotas.contains_key(prefix));
        quotas.into_iter().try_for_each(|(prefix, quota)| self.set_quota(prefix, quota.bytes))
    }

    fn set_quota(&mut self, prefix: Key, bytes: u64) -> Result<(), ChangeError> {
        let refusal = if bytes < MIN_QUOTA_BYTES {
            format!("a quota is at least {}: give a unit, as in 10GiB", Size(MIN_QUOTA_BYTES))
        } else if !(1..=MAX_KEY_BYTES).contains(&prefix.0.len()) {
            format!("the prefix of a quota has 1 to {MAX_KEY_BYTES} bytes: give the beginning of the keys")
        } else if self.quotas.len() >= MAX_QUOTAS && !self.quotas.contains_key(&prefix) {
            format!("a cluster has at most {MAX_QUOTAS} quotas: remove some, or let one cover a shorter prefix")
        } else {
            let quota = self.quotas.entry(prefix).or_default();
            // A larger quota takes puts at once. The next measurement may end that again.
            quota.is_full &= bytes <= quota.bytes;
            quota.bytes = bytes;
            return Ok(());
        };
        Err(ChangeError::Invalid(refusal))
    }

    fn user(&mut self, name: String) -> Result<&mut User, ChangeError> {
        self.users.get_mut(&name).ok_or(ChangeError::NoUser(name))
    }

    fn grants(&mut self, role: String) -> Result<&mut Vec<Grant>, ChangeError> {
        self.roles.get_mut(&role).ok_or(ChangeError::NoRole(role))
    }

    fn check_role(&self, role: &str) -> Result<(), ChangeError> {
        let exists = self.roles.contains_key(role) || [ROOT, MONITOR, HOLD].contains(&role);
        if exists { Ok(()) } else { Err(ChangeError::NoRole(role.to_owned())) }
    }

    /// `root` may be added, because etcd's users do so.
    fn add_role(&mut self, role: String) -> Result<(), ChangeError> {
        check_name("role", &role)?;
        if role.starts_with("raftyard:") {
            return Err(ChangeError::Invalid(
                "only built-in roles begin with \"raftyard:\": choose another name".into(),
            ));
        }
        self.roles.insert(role.clone(), Vec::new()).map_or(Ok(()), |_| Err(ChangeError::RoleExists(role)))
    }

    /// Checks the scope of a new grant, and notes a new space.
    fn admit(&mut self, scope: &Scope) -> Result<(), ChangeError> {
        let invalid = |sentence: String| Err(ChangeError::Invalid(sentence));
        if matches!(scope, Scope::Leases(_) | Scope::Etcd(..)) && self.lease_prefix.is_none() {
            return invalid("a raw cluster has no leases and no etcd port: grant a prefix".into());
        }
        if let Scope::Leases(name) = scope
            && name != DEFAULT_SPACE
        {
            check_name("space", name)?;
            if name.contains('/') {
                return invalid("the name of a space may not have a '/': choose another".into());
            }
            self.spaces.insert(name.clone());
            if self.spaces.len() > MAX_SPACES {
                return invalid(format!("a cluster has at most {MAX_SPACES} spaces of leases: use one of them"));
            }
        }
        let range = self.range_of(scope).filter(|range| !range.is_empty()).ok_or(ChangeError::EmptyRange)?;
        match self.closed().iter().find(|closed| matches!(scope, Scope::Range(..)) && closed.overlaps(&range)) {
            None => Ok(()),
            Some(closed) => invalid(format!(
                "{scope} overlaps {}, where the servers keep records: grant other keys, or use --all, --etcd or --leases",
                Keys::from(closed)
            )),
        }
    }
}

fn check_name(kind: &str, name: &str) -> Result<(), ChangeError> {
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(is_unprintable) {
        return Ok(());
    }
    Err(ChangeError::Invalid(format!("the name of a {kind} must have 1 to {MAX_NAME_BYTES} bytes of printable text")))
}

/// For the audit.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddUser { user, roles, .. } => write!(f, "add the user {user:?} with the roles {roles:?}"),
            Self::DeleteUser { user } => write!(f, "delete the user {user:?}"),
            Self::SetPassword { user, .. } => write!(f, "change the password of the user {user:?}"),
            Self::GrantRole { user, role } => write!(f, "give the role {role:?} to the user {user:?}"),
            Self::RevokeRole { user, role } => write!(f, "take the role {role:?} from the user {user:?}"),
            Self::AddRole { role } => write!(f, "add the role {role:?}"),
            Self::DeleteRole { role } => write!(f, "delete the role {role:?}"),
            Self::Grant { role, scope, right, .. } => write!(f, "grant {right} on {scope} to the role {role:?}"),
            Self::Revoke { role, scope } => write!(f, "revoke {scope} from the role {role:?}"),
            Self::Enable { force: false } => f.write_str("turn rights on"),
            Self::Enable { force: true } => f.write_str("turn rights on by force"),
            Self::Disable => f.write_str("turn rights off"),
            Self::SetQuota { prefix, bytes } => {
                write!(f, "set the quota of {} to {}", NamedPrefix(&prefix.0), Size(*bytes))
            }
            Self::Restore { saved } => write!(f, "restore {} users and {} roles", saved.users.len(), saved.roles.len()),
            Self::Import { saved } => {
                write!(f, "add what is missing of {} users and {} roles", saved.users.len(), saved.roles.len())
            }
            Self::Copy { saved } => {
                write!(f, "take the primary's {} users and {} roles", saved.users.len(), saved.roles.len())
            }
            Self::RemoveQuota { prefix } => write!(f, "remove the quota of {}", NamedPrefix(&prefix.0)),
        }
    }
}
