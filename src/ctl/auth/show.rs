//! A policy as tables, as JSON, and as the script that makes it again.

use client::admin::AuthState;
use rights::{ETCD_KEYS, Grant, Policy, QuotaUsage, Right, Scope, User};
use serde_json::{Value, json};

use super::scope::{Flags, arguments};
use crate::commands::greeting::quoted;
use crate::ctl::keys::Notation;
use crate::ctl::output::{bytes, card, left, list, right, table};

const SCRIPT_HEAD: &str = "#!/bin/sh
# Makes the users and roles again, in a cluster that has none. Arguments such as --pd go to each command.
set -e";

pub fn object(AuthState { policy, late_stores, quotas }: &AuthState) -> Value {
    let user = |(name, user): (&String, &User)| {
        let confine = user.confine.as_ref().map(|prefix| Notation::Hex.show(&prefix.0));
        json!({ "name": name, "roles": user.roles, "has_password": user.password.is_some(), "confine": confine,
            "password_hash": user.password.map(|password| if password.is_bcrypt() { "bcrypt" } else { "pbkdf2" }) })
    };
    let grant = |(right, flags): (Right, Flags)| {
        let flags = flags.into_iter().map(|(name, value)| (name, value.map_or(Value::Bool(true), Value::from)));
        flags.chain([("right", json!(right))]).collect::<Value>()
    };
    let role = |(name, grants): (&String, &Vec<Grant>)| {
        let grants = Vec::from_iter(arguments(grants, Notation::Hex).into_iter().map(grant));
        json!({ "name": name, "grants": grants })
    };
    let quota = |QuotaUsage { prefix, quota, used_bytes, .. }: &QuotaUsage| json!({ "prefix": Notation::Hex.show(&prefix.0), "bytes": quota.bytes, "used_bytes": used_bytes, "is_full": quota.is_full });
    json!({
        "quotas": Vec::from_iter(quotas.iter().map(quota)),
        "enabled": policy.enabled, "revision": policy.revision, "late_stores": late_stores, "spaces": policy.spaces,
        "users": Vec::from_iter(policy.users.iter().map(user)), "roles": Vec::from_iter(policy.roles.iter().map(role)),
    })
}

pub fn all(AuthState { policy, late_stores, quotas: limits }: &AuthState, keys: Notation) -> String {
    let head = card(&[
        ("rights", if policy.enabled { "on" } else { "off" }.to_owned()),
        ("revision", policy.revision.to_string()),
        ("late stores", list(late_stores.iter().map(u64::to_string))),
        ("spaces of leases", list(policy.spaces.iter().cloned())),
    ]);
    let mut parts = vec![head, users(policy, keys), roles(policy, keys)];
    parts.extend((!limits.is_empty()).then(|| quotas(limits, keys)));
    parts.join("\n\n")
}

pub fn quotas(all: &[QuotaUsage], keys: Notation) -> String {
    let row = |usage: &QuotaUsage| {
        let QuotaUsage { prefix, quota, used_bytes, .. } = usage;
        let state = match (quota.is_full, usage.is_near()) {
            (true, _) => "FULL",
            (_, true) => "nearly full",
            _ => "ok",
        };
        [
            right("used", used_bytes.map_or("?".to_owned(), bytes)),
            right("quota", bytes(quota.bytes)),
            left("state", state),
            left("on", words(prefix_flags(&prefix.0, keys)).join(" ")),
        ]
    };
    table(all.iter().map(row), "there is no quota")
}

fn prefix_flags(stored: &[u8], keys: Notation) -> Flags {
    let of_etcd = stored.strip_prefix(ETCD_KEYS);
    of_etcd
        .map(|_| ("etcd", None))
        .into_iter()
        .chain([("prefix", Some(keys.show(of_etcd.unwrap_or(stored))))])
        .collect()
}

pub fn users(policy: &Policy, keys: Notation) -> String {
    let row = |(name, user): (&String, &User)| {
        let password = user.password.map_or("no", |hash| if hash.is_bcrypt() { "yes" } else { "yes, not for etcd" });
        [
            left("user", name),
            left("roles", list(user.roles.iter().cloned())),
            left("password", password),
            left("confined to", list(user.confine.iter().map(|prefix| keys.show(&prefix.0)))),
        ]
    };
    table(policy.users.iter().map(row), "there is no user")
}

pub fn roles(policy: &Policy, keys: Notation) -> String {
    let mut rows = Vec::new();
    for (name, grants) in &policy.roles {
        let row = |right: &str, on: &str| [left("role", name), left("right", right), left("on", on)];
        rows.extend(grants.is_empty().then(|| row("-", "-")));
        rows.extend(
            arguments(grants, keys).into_iter().map(|(right, on)| row(&right.to_string(), &words(on).join(" "))),
        );
    }
    table(rows, "there are only the built-in roles")
}

/// Each value stays text, for the shell and for `ctl`.
fn words(flags: Flags) -> Vec<String> {
    let word = |(name, value): (&str, Option<String>)| match value {
        Some(value) if value.starts_with('-') => format!("--{name}={}", quoted(&value)),
        Some(value) => format!("--{name} {}", quoted(&value)),
        None => format!("--{name}"),
    };
    flags.into_iter().map(word).collect()
}

fn command(verb: &str, flags: Flags, names: &[&str]) -> String {
    let mut line = [vec![format!("raftyard ctl \"$@\" {verb}")], words(flags)].concat();
    line.extend(names.iter().any(|name| name.starts_with('-')).then(|| "--".to_owned()));
    line.extend(names.iter().copied().map(quoted));
    line.join(" ")
}

pub fn script(policy: &Policy) -> String {
    let keys = Notation::Escaped;
    let mut lines = vec![SCRIPT_HEAD.to_owned()];
    for space in &policy.spaces {
        let scope = Scope::Leases(space.clone());
        if !policy.roles.values().flatten().any(|grant| grant.scope == scope) {
            // Only a grant makes a space, which outlasts it (J14). The first command fails if the role is in use.
            lines.push(command("role add", Vec::new(), &["temporary"]));
            lines.push(command("role grant", vec![("leases", Some(space.clone()))], &["temporary"]));
            lines.push(command("role delete", vec![("yes", None)], &["temporary"]));
        }
    }
    for (role, grants) in &policy.roles {
        lines.push(command("role add", Vec::new(), &[role]));
        for (right, flags) in arguments(grants, keys) {
            lines.push(command("role grant", flags, &[role, &right.to_string()]));
        }
    }
    for (name, user) in &policy.users {
        let roles = user.roles.iter().map(|role| ("role", Some(role.clone())));
        let confine = user.confine.iter().map(|prefix| ("confine", Some(keys.show(&prefix.0))));
        lines.push(command("user add", roles.chain(confine).collect(), &[name]));
    }
    for (name, _) in policy.users.iter().filter(|(_, user)| user.password.is_some()) {
        lines.push(format!(r"printf '%s needs a new password: see raftyard ctl user passwd\n' {}", quoted(name)));
    }
    for (prefix, quota) in &policy.quotas {
        lines.push(command("quota set", prefix_flags(&prefix.0, keys), &[&quota.bytes.to_string()]));
    }
    lines.extend(policy.enabled.then(|| command("auth enable", Vec::new(), &[])));
    lines.join("\n")
}
