//! `raftyard ctl user`, `role`, `auth` and `quota`: the policy of a cluster (J5).
//!
//! Reading order: `args`, this file, `scope`, `prefix`, `show`, `password`.

mod args;
pub mod password;
mod prefix;
mod scope;
mod show;

use overview::watches::HoldRow;
use rights::{Change, ChangeError, Key, Right};
use serde_json::json;

pub use self::args::RightsCommand;
use self::args::{AuthCommand, QuotaCommand, RoleCommand, UserCommand};
pub use self::show::quotas as quota_table;
use super::confirm::confirm;
use super::output::{Output, list};
use super::{AdminClient, CtlArgs, CtlError};
use crate::hints::tell;

/// Shows the policy, or changes it.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: &RightsCommand,
) -> Result<(), CtlError> {
    if command.is_change() {
        return apply(args, cluster, output, &changes(cluster, command.clone(), output).await?).await;
    }
    let state = cluster.auth().await?;
    output.show(&show::object(&state), || match command {
        RightsCommand::Quota { .. } => show::quotas(&state.quotas, output.keys),
        RightsCommand::User(_) => show::users(&state.policy, output.keys),
        RightsCommand::Role(_) => show::roles(&state.policy, output.keys),
        RightsCommand::Auth(AuthCommand::Show { script: true }) => show::script(&state.policy),
        RightsCommand::Auth(_) => show::all(&state, output.keys),
    })
}

async fn changes(cluster: &AdminClient, command: RightsCommand, output: Output) -> Result<Vec<Change>, CtlError> {
    use RightsCommand::{Auth, Quota, Role, User};
    let Output { keys, is_etcd, .. } = output;
    let stored = |prefix: &str| keys.parse(prefix).map(|prefix| Key(output.stored_key(prefix)));
    Ok(match command {
        User(UserCommand::List) | Role(RoleCommand::List) | Auth(AuthCommand::Show { .. }) => Vec::new(),
        User(UserCommand::Add { user, roles, password_stdin, confine }) => {
            let confine = confine.map(|prefix| keys.parse(&prefix)).transpose()?.map(Key);
            let password = if password_stdin { Some(password::read(cluster).await?) } else { None };
            vec![Change::AddUser { user, password, roles, confine }]
        }
        User(UserCommand::Delete { user }) => vec![Change::DeleteUser { user }],
        User(UserCommand::Passwd { user }) => {
            vec![Change::SetPassword { user, password: Some(password::read(cluster).await?) }]
        }
        User(UserCommand::Grant { user, role }) => vec![Change::GrantRole { user, role }],
        User(UserCommand::Revoke { user, role }) => vec![Change::RevokeRole { user, role }],
        Role(RoleCommand::Add { role }) => vec![Change::AddRole { role }],
        Role(RoleCommand::Delete { role }) => vec![Change::DeleteRole { role }],
        Role(RoleCommand::Grant { role, right, scope }) => {
            let right = right.unwrap_or(Right::ReadWrite);
            let grant = |scope| Change::Grant { role: role.clone(), scope, right, add_role: true };
            scope.parse(keys, is_etcd)?.into_iter().map(grant).collect()
        }
        Role(RoleCommand::Revoke { role, scope }) => {
            scope.parse(keys, is_etcd)?.into_iter().map(|scope| Change::Revoke { role: role.clone(), scope }).collect()
        }
        Quota { command: None | Some(QuotaCommand::List) } => Vec::new(),
        Quota { command: Some(QuotaCommand::Set { prefix, size }) } => {
            vec![Change::SetQuota { prefix: stored(&prefix)?, bytes: size }]
        }
        Quota { command: Some(QuotaCommand::Remove { prefix }) } => {
            vec![Change::RemoveQuota { prefix: stored(&prefix)? }]
        }
        Auth(AuthCommand::Enable { force }) => vec![Change::Enable { force }],
        Auth(AuthCommand::Disable) => vec![Change::Disable],
    })
}

/// Makes one change, or the two of a table.
async fn apply(args: &CtlArgs, cluster: &AdminClient, output: Output, changes: &[Change]) -> Result<(), CtlError> {
    let (first, rest) = changes.split_first().expect("the command is a change");
    if matches!(first, Change::DeleteUser { .. } | Change::DeleteRole { .. } | Change::Disable) {
        confirm(args.yes, &format!("This will {first}."))?;
    }
    let mut outcome = cluster.change_auth(first).await?;
    for change in rest {
        // An interrupted command may have left one format of a table. A revocation must still take that one.
        if matches!(outcome, Ok(_) | Err(ChangeError::NotGranted(_))) {
            outcome = match cluster.change_auth(change).await? {
                Err(ChangeError::NotGranted(_)) => outcome,
                next => next,
            };
        }
    }
    let state = outcome?;
    if !state.late_stores.is_empty() {
        return Err(CtlError::LateStores(list(state.late_stores.iter().map(u64::to_string))));
    }
    let is_copied = !matches!(first, Change::Enable { .. } | Change::Disable);
    let gc = cluster.gc_state().await.unwrap_or_default();
    let has_standby = || HoldRow::all(&gc, 0).iter().any(|hold| hold.standby().is_some());
    if is_copied && gc.standby.is_some() {
        tell("this cluster is a standby, and gets the users and quotas of its primary: make the change there");
    } else if !is_copied && gc.standby.is_none() && has_standby() {
        tell("this cluster has a standby, which does not copy this switch: run the same command there");
    }
    if let Change::SetQuota { prefix, .. } = first {
        prefix::tell_of_slip(args, cluster, &prefix.0).await;
    }
    let answer = json!({ "enabled": state.policy.enabled, "revision": state.policy.revision });
    output.show(&answer, || match first {
        Change::SetQuota { .. } | Change::RemoveQuota { .. } => format!("done at all stores: {first}"),
        _ => format!("done at all stores; rights are {}", if state.policy.enabled { "on" } else { "off" }),
    })
}
