//! The users, roles and quotas in a backup (J23).

use std::sync::Arc;

use backup::{Backup, BackupError};
use client::admin::{AdminClient, AskError, AuthState};
use rights::{Change, NamedPrefix, Password, Policy, QuotaUsage, ROOT};
use serde::{Deserialize, Serialize};
use types::KeyRange;

use crate::ctl::error::CtlError;
use crate::ctl::output::bytes;
use crate::hints::tell;

/// What a backup knows of its cluster's rights.
#[derive(Default, Deserialize, Serialize)]
pub struct Saved {
    were_rights_on: bool,
    /// Only in root's backup of all keys.
    policy: Option<Policy>,
}

/// Under a coordinator without a policy, or for a caller without the right.
fn has_no_policy(error: &AskError) -> bool {
    matches!(error, AskError::Refused { status: 403 | 501, .. })
}

/// A leader of release 0.4 tells no hash. No password fits an empty one.
fn tell_of_lost_passwords(policy: &Policy) {
    let count = policy.users.values().filter(|user| user.password == Some(Password::default())).count();
    if count > 0 {
        tell(&format!(
            "warning: the backup lacks {count} passwords, because its coordinator ran release 0.4: after a restore, set them \
             with `raftyard ctl user passwd USER`"
        ));
    }
}

/// The text for a backup of a range; `None` if there is nothing to say.
pub async fn to_save(admin: &AdminClient, range: &KeyRange) -> Result<Option<String>, AskError> {
    let is_whole = *range == KeyRange::all();
    let saved = match admin.are_rights_on().await? {
        Some(were_rights_on) => Saved { were_rights_on, policy: None },
        None => match if is_whole { admin.auth_with_hashes().await } else { admin.auth().await } {
            Ok(state) => {
                let policy = state.policy;
                if is_whole {
                    tell_of_lost_passwords(&policy);
                }
                Saved { were_rights_on: policy.enabled, policy: (is_whole && policy.revision > 0).then_some(policy) }
            }
            Err(error) if has_no_policy(&error) => Saved { were_rights_on: admin.is_caller_limited(), policy: None },
            Err(error) => return Err(error),
        },
    };
    let says_something = saved.were_rights_on || saved.policy.is_some();
    Ok(says_something.then(|| serde_json::to_string(&saved).expect("a policy is plain data")))
}

impl Saved {
    pub async fn of(backup: &Backup<'_>) -> Result<Self, BackupError> {
        let Some(text) = backup.users().await? else { return Ok(Self::default()) };
        // Not the parser's own words: they could show a hash.
        let cause = "its users and roles cannot be read".to_owned();
        serde_json::from_str(&text).map_err(|_| BackupError::Damaged { file: backup.folder().name(), cause })
    }

    /// For the card of a backup; `None` if the backup says nothing.
    pub fn summary(&self) -> Option<String> {
        let rights = if self.were_rights_on { "rights were on" } else { "rights were off" };
        match &self.policy {
            Some(Policy { users, roles, quotas, .. }) => {
                Some(format!("{rights}; users: {}, roles: {}, quotas: {}", users.len(), roles.len(), quotas.len()))
            }
            None => self.were_rights_on.then(|| format!("{rights}; the users are only in root's backup of all keys")),
        }
    }
}

/// Refuses a restore into a full prefix, and warns of one that it may fill. Gives the cluster's policy.
pub async fn check_quotas(
    admin: &AdminClient,
    range: &KeyRange,
    bytes_for: impl Fn(&KeyRange) -> u64,
) -> Result<Policy, CtlError> {
    let state = match admin.auth().await {
        Err(AskError::Refused { status: 501, .. }) => AuthState::default(),
        state => state?,
    };
    for QuotaUsage { prefix, quota, used_bytes, .. } in &state.quotas {
        let part = KeyRange::prefix(&prefix.0).intersect(range);
        if part.is_empty() {
            continue;
        }
        let keys = NamedPrefix(&prefix.0);
        let remedy = format!("{} first", keys.remove_quota());
        if quota.is_full {
            return Err(CtlError::Usage(format!("{keys} has used its quota, and would refuse the restore: {remedy}")));
        }
        // The replaced keys count until GC.
        let most = used_bytes.unwrap_or(0).saturating_add(bytes_for(&part));
        if quota.is_full_at(most) {
            let (most, size) = (bytes(most), bytes(quota.bytes));
            tell(&format!(
                "warning: {keys} may grow to {most}, and its quota of {size} may stop the restore halfway: {remedy}"
            ));
        }
    }
    Ok(state.policy)
}

/// The steps of a restore around its data. None of them fails the restore, and each says what it does.
pub struct Restore<'a> {
    admin: &'a AdminClient,
    saved: Saved,
    /// The cluster's policy after the last step.
    present: Policy,
    /// Whether the backup's users and quotas are wanted.
    is_wanted: bool,
    has_restored: bool,
}

impl<'a> Restore<'a> {
    /// Changes nothing yet.
    pub async fn plan(
        admin: &'a AdminClient,
        backup: &Backup<'_>,
        saved: Saved,
        range: &KeyRange,
        is_wanted: bool,
    ) -> Result<Self, CtlError> {
        // The backup's figure is a bound: whole files, without compression.
        let present = check_quotas(admin, range, |part| backup.bytes_for(part)).await?;
        Ok(Self { admin, saved, present, is_wanted: is_wanted && *range == KeyRange::all(), has_restored: false })
    }

    fn wanted(&self) -> Option<Policy> {
        self.saved.policy.clone().filter(|_| self.is_wanted)
    }

    async fn change(&mut self, change: Change) -> Result<(), String> {
        let state = self.admin.change_auth(&change).await.map_err(|error| error.to_string())?;
        self.present = state.map_err(|error| error.to_string())?.policy;
        Ok(())
    }

    /// The rights come before the keys that they protect, unless they would refuse the certificate of this command.
    pub async fn before_data(&mut self, own_name: Option<Arc<str>>) {
        let is_empty = |policy: &Policy| policy.users.is_empty() && policy.roles.is_empty();
        let Some(saved) = self.wanted().filter(|saved| is_empty(&self.present) && !is_empty(saved)) else { return };
        tell_of_lost_passwords(&saved);
        let change = Change::Restore { saved: Box::new(saved) };
        let outcome = self.change(change.clone()).await;
        self.has_restored = outcome.is_ok();
        match outcome {
            Ok(()) => tell(&format!("as in the backup: {change}")),
            Err(cause) => tell(&format!("warning: the backup's users and roles are not restored: {cause}")),
        }
        let own = own_name.and_then(|name| self.present.users.get(&*name));
        if own.is_none_or(|user| user.roles.contains(ROOT)) {
            let _a_cluster_without_a_kind_takes_it_later = self.enable().await;
        }
    }

    async fn enable(&mut self) -> Result<(), String> {
        if self.has_restored && self.saved.were_rights_on && !self.present.enabled {
            self.change(Change::Enable { force: false }).await?;
            tell("as in the backup: turn rights on");
        }
        Ok(())
    }

    /// The quotas come last, because they could refuse the data. Gives the result in words.
    pub async fn after_data(mut self) -> String {
        let mut quotas = self.wanted().unwrap_or_default().quotas;
        quotas.retain(|prefix, _| !self.present.quotas.contains_key(prefix));
        for (prefix, quota) in quotas {
            let change = Change::SetQuota { prefix, bytes: quota.bytes };
            match self.change(change.clone()).await {
                Ok(()) => tell(&format!("as in the backup: {change}")),
                Err(cause) => tell(&format!("warning: the restore could not {change}: {cause}")),
            }
        }
        // After the quotas: this command's certificate may not be root from here on.
        if let Err(cause) = self.enable().await {
            tell(&format!("warning: rights cannot be turned on: {cause}"));
        }
        if self.saved.were_rights_on && !self.present.enabled {
            tell(
                "warning: rights were on in the backup's cluster, and are OFF here, so each client may use all keys: check \
                 `raftyard ctl auth show`, and run `raftyard ctl auth enable`",
            );
        }
        let users = match (self.has_restored, &self.saved.policy) {
            (true, _) => {
                "users and roles are restored as they were at the start of the full backup, so check `raftyard ctl auth show`"
            }
            (false, Some(_)) => "the backup's users and roles are not restored, and the cluster's own ones stay",
            (false, None) => "the backup has no users and roles",
        };
        format!("{users}; rights are {}", if self.present.enabled { "on" } else { "off" })
    }
}
