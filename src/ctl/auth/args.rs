//! The arguments of `user`, `role`, `auth` and `quota`.

use clap::Subcommand;
use rights::Right;

use super::scope::ScopeArgs;

/// The commands for users and rights.
#[derive(Clone, Debug, Subcommand)]
pub enum RightsCommand {
    /// Show, add and delete users, and give them roles.
    #[command(subcommand)]
    User(UserCommand),
    /// Show, add and delete roles, and give them rights on keys.
    #[command(subcommand)]
    Role(RoleCommand),
    /// Turn rights on or off, or show all users and roles.
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Show, set and remove quotas of space for prefixes.
    Quota {
        #[command(subcommand)]
        command: Option<QuotaCommand>,
    },
}

impl RightsCommand {
    /// Whether the policy is to change.
    pub fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::User(UserCommand::List)
                | Self::Role(RoleCommand::List)
                | Self::Auth(AuthCommand::Show { .. })
                | Self::Quota { command: None | Some(QuotaCommand::List) }
        )
    }

    /// Whether `--etcd` has a meaning.
    pub fn takes_etcd(&self) -> bool {
        matches!(self, Self::Role(RoleCommand::Grant { .. } | RoleCommand::Revoke { .. }) | Self::Quota { .. })
    }
}

#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Show all users.
    List,
    /// Add a user.
    Add {
        /// The common name of its certificate, or the name of its login at the etcd port.
        user: String,
        /// One of its roles; may be repeated. Built in are root, raftyard:monitor and raftyard:hold.
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Take the first line of standard input as its password for the etcd port. A terminal asks for it.
        #[arg(long)]
        password_stdin: bool,
        /// Cut each of its scans without an end to this prefix, for TiKV's Java client. This grants nothing.
        #[arg(long, value_name = "PREFIX")]
        confine: Option<String>,
    },
    /// Delete a user.
    Delete { user: String },
    /// Take the first line of standard input as a user's new password, and end its logins. A terminal asks for it.
    Passwd { user: String },
    /// Give a role to a user.
    Grant { user: String, role: String },
    /// Take a role from a user.
    Revoke { user: String, role: String },
}

#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommand {
    /// Show all roles with their grants.
    List,
    /// Add a role without grants.
    Add { role: String },
    /// Delete a role, and take it from its users.
    Delete { role: String },
    /// Give a role a right on some keys, in the place of its right on exactly these keys. Adds a missing role.
    Grant {
        role: String,
        /// read, write or readwrite. Only the etcd port takes write without read. For --leases the default is
        /// readwrite.
        #[arg(value_parser = right, required_unless_present = "leases")]
        right: Option<Right>,
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Take a grant from a role. Name its keys as `role list` shows them.
    Revoke {
        role: String,
        #[command(flatten)]
        scope: ScopeArgs,
    },
}

#[derive(Clone, Debug, Subcommand)]
pub enum AuthCommand {
    /// Show whether rights are on, and all users and roles.
    Show {
        /// Print the shell commands that make them again in a new cluster, without passwords.
        #[arg(long)]
        script: bool,
    },
    /// Turn rights on, at all ports. One user must have the role root.
    Enable {
        /// Also if a certificate without a user is connected, or other machines reach a port without TLS.
        #[arg(long)]
        force: bool,
    },
    /// Turn rights off. Users and roles stay.
    Disable,
}

#[derive(Clone, Debug, Subcommand)]
pub enum QuotaCommand {
    /// Show all quotas, and how much of them is used.
    List,
    /// Refuse the puts of all clients below a prefix while its keys take this space. This needs no rights and no TLS.
    Set {
        /// The beginning of the keys. With --etcd, of the keys of the etcd port.
        #[arg(long, value_name = "PREFIX")]
        prefix: String,
        /// Such as 10GiB. It counts one replica, with old versions.
        #[arg(value_parser = size)]
        size: u64,
    },
    /// Remove the quota of exactly this prefix.
    Remove {
        #[arg(long, value_name = "PREFIX")]
        prefix: String,
    },
}

fn size(text: &str) -> Result<u64, &'static str> {
    types::units::size(text).ok_or("give a size, such as 10GiB")
}

fn right(text: &str) -> Result<Right, &'static str> {
    serde_json::from_value(text.into()).map_err(|_| "give read, write or readwrite")
}
