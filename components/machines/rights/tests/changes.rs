//! The changes of a policy, and their bounds (J5).

use std::collections::{BTreeMap, BTreeSet};

use rights::{
    Change, ChangeError, HOLD, MAX_NAME_BYTES, MAX_POLICY_BYTES, MAX_SPACES, Password, Policy, ROOT, Right, Scope,
};
use types::KeyRange;
use types::seed::Rng;

use crate::support::{LEASES, Server, add_user, grant, key, pick, right};

/// A policy as plain lists of facts.
#[derive(Clone, Debug, Default, PartialEq)]
struct Facts {
    is_on: bool,
    users: BTreeSet<String>,
    roles: BTreeSet<String>,
    members: BTreeSet<(String, String)>,
    grants: BTreeMap<(String, Scope), Right>,
}

impl Facts {
    fn of(policy: &Policy) -> Self {
        let mut facts = Self { is_on: policy.enabled, ..Self::default() };
        for (name, user) in &policy.users {
            facts.users.insert(name.clone());
            facts.members.extend(user.roles.iter().map(|role| (name.clone(), role.clone())));
            assert_eq!(user.password.is_some(), user.token.is_some());
        }
        for (role, grants) in &policy.roles {
            facts.roles.insert(role.clone());
            facts.grants.extend(grants.iter().map(|grant| ((role.clone(), grant.scope.clone()), grant.right)));
            assert!(grants.is_sorted_by(|one, next| one.scope < next.scope));
        }
        facts
    }

    fn knows(&self, role: &str) -> bool {
        self.roles.contains(role) || role == ROOT || role == HOLD
    }

    /// `None` if the change must be refused.
    fn after(mut self, change: Change) -> Option<Self> {
        let is_valid = match change {
            Change::AddUser { user, roles, .. } => {
                self.members.extend(roles.iter().map(|role| (user.clone(), role.clone())));
                roles.iter().all(|role| self.knows(role)) && self.users.insert(user)
            }
            Change::DeleteUser { user } => {
                self.members.retain(|(member, _)| *member != user);
                self.users.remove(&user)
            }
            Change::SetPassword { user, .. } => self.users.contains(&user),
            Change::GrantRole { user, role } => {
                self.members.insert((user.clone(), role.clone()));
                self.users.contains(&user) && self.knows(&role)
            }
            Change::RevokeRole { user, role } => self.members.remove(&(user, role)),
            Change::AddRole { role } => role != HOLD && self.roles.insert(role),
            Change::DeleteRole { role } => {
                self.members.retain(|(_, held)| *held != role);
                self.grants.retain(|(holder, _), _| *holder != role);
                self.roles.remove(&role)
            }
            Change::Grant { role, scope, right, add_role } => {
                self.grants.insert((role.clone(), scope), right);
                let is_new = self.roles.insert(role.clone());
                role != HOLD && (add_role || !is_new)
            }
            Change::Revoke { role, scope } => self.grants.remove(&(role, scope)).is_some(),
            Change::Enable { .. } | Change::Disable => {
                self.is_on = change != Change::Disable;
                true
            }
            Change::Restore { .. }
            | Change::Import { .. }
            | Change::Copy { .. }
            | Change::SetQuota { .. }
            | Change::RemoveQuota { .. } => {
                unreachable!("see `quotas`")
            }
        };
        let has_root = self.members.iter().any(|(_, role)| role == ROOT);
        (is_valid && (has_root || !self.is_on)).then_some(self)
    }
}

fn random_change(rng: &mut Rng) -> Change {
    let user = pick(rng, &["admin", "u", "v"]).to_owned();
    let role = pick(rng, &[ROOT, HOLD, "r", "s"]).to_owned();
    let scopes = [Scope::All, KeyRange::prefix("a").into(), Scope::Leases("s".into()), Scope::Etcd(key("a"), key(""))];
    let scope = pick(rng, &scopes);
    match rng.below(12) {
        0 => add_user(&user, &[role.as_str()]),
        1 => Change::DeleteUser { user },
        2 => Change::SetPassword { user, password: rng.one_in(2).then(Password::default) },
        3 => Change::GrantRole { user, role },
        4 => Change::RevokeRole { user, role },
        5 => Change::AddRole { role },
        6 => Change::DeleteRole { role },
        7 => Change::Revoke { role, scope },
        8 => Change::Enable { force: rng.one_in(2) },
        9 => Change::Disable,
        _ => Change::Grant { role, scope, right: right(rng), add_role: rng.one_in(2) },
    }
}

#[test]
fn random_changes_agree_with_plain_lists_and_keep_a_root() {
    let mut counts = [0; 2];
    for seed in 0..100 {
        let rng = &mut Rng::new(seed);
        let mut server = Server::new(Some(LEASES));
        for _ in 0..100 {
            let before = server.policy.clone();
            let change = random_change(rng);
            let sent = serde_json::from_slice(&serde_json::to_vec(&change).unwrap()).unwrap();
            let found = server.change(sent).ok().map(|()| Facts::of(&server.policy));
            assert_eq!(found, Facts::of(&before).after(change.clone()), "seed {seed}: {change}");
            counts[usize::from(found.is_some())] += 1;

            let after = &server.policy;
            let differs = before != Policy { revision: before.revision, ..after.clone() };
            assert_eq!(after.revision, before.revision + u64::from(differs), "seed {seed}: {change}");
            assert!(after.spaces.is_superset(&before.spaces), "a space outlasts its grants");
            assert_eq!(Policy::decode(&after.encode()).unwrap(), *after);
        }
    }
    assert!(counts.iter().all(|count| *count > 2000), "an outcome is rare: {counts:?}");
}

#[track_caller]
fn assert_refused(server: &mut Server, change: Change, words: &str) {
    let error = server.change(change).unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

#[test]
fn a_granted_range_has_keys_and_is_not_closed() {
    let mut raw = Server::new(None);
    let mut server = Server::new(Some("m/"));
    let range = |start: &str, end: &str| grant("r", Right::Read, Scope::Range(key(start), key(end)));
    for (start, end) in [("", ""), ("e", "f"), ("a", "etcd/\0"), ("m/a", "m/b"), ("raftyard/z", "s"), ("n", "")] {
        assert_refused(&mut server, range(start, end), "overlaps");
        raw.change(range(start, end)).unwrap();
    }
    for (start, end) in [("", "etcd/"), ("etcd0", "m/"), ("m0", "raftyard/"), ("raftyard0", "")] {
        server.change(range(start, end)).unwrap();
    }
    for empty in [range("b", "b"), range("b", "a"), grant("r", Right::Read, Scope::Etcd(key("b"), key("a")))] {
        assert_eq!(server.change(empty), Err(ChangeError::EmptyRange));
    }
    for scope in [Scope::Leases("default".into()), Scope::Etcd(key("a"), key(""))] {
        assert_refused(&mut raw, grant("r", Right::Read, scope), "a raw cluster");
    }
}

#[test]
fn the_prefix_of_leases_lies_beside_the_spaces_and_stays_while_rights_are_on() {
    for prefix in ["raftyard/", "raftyard/spaces/s/"] {
        assert_refused(&mut Server::new(Some(prefix)), Change::Enable { force: true }, "txn.lease-prefix");
    }
    let mut server = Server::new(Some(LEASES));
    server.enable();
    server.lease_prefix = Some("m/");
    server.change(add_user("u", &[])).unwrap();
    assert_eq!(server.policy.space_prefix("default").as_deref(), Some(LEASES));
}

#[test]
fn names_and_spaces_have_bounds() {
    let mut server = Server::new(Some(LEASES));
    let space = |name: &str| grant("r", Right::ReadWrite, Scope::Leases(name.to_owned()));
    let uses = |name: &str| [add_user(name, &[]), Change::AddRole { role: name.to_owned() }, space(name)];
    for name in ["", "two\nlines", "\u{202e}", "n".repeat(MAX_NAME_BYTES + 1).as_str()] {
        uses(name).into_iter().for_each(|change| assert_refused(&mut server, change, "printable"));
    }
    uses(&"n".repeat(MAX_NAME_BYTES)).into_iter().for_each(|change| server.change(change).unwrap());
    assert_refused(&mut server, space("s/k"), "'/'");
    (1..MAX_SPACES).for_each(|number| server.change(space(&number.to_string())).unwrap());
    assert_refused(&mut server, space("further"), "at most");
    server.change(space("1")).unwrap();
    server.change(space("default")).unwrap();
}

#[test]
fn a_full_policy_can_be_turned_off_and_made_smaller() {
    let mut server = Server::new(None);
    server.enable();
    let long = KeyRange::new(vec![b'a'; (MAX_POLICY_BYTES - server.policy.encode().len() - 200) / 4 * 3], "b");
    server.change(grant("r", Right::Read, long.into())).unwrap();
    let room = MAX_POLICY_BYTES - server.policy.encode().len() - r#""":[],"#.len();
    assert_refused(&mut server, Change::AddRole { role: "n".repeat(room + 1) }, "more than");
    server.change(Change::AddRole { role: "n".repeat(room) }).unwrap();
    assert_eq!(server.policy.encode().len(), MAX_POLICY_BYTES);
    server.change(Change::Disable).unwrap();
    server.change(Change::DeleteRole { role: "r".into() }).unwrap();
}
