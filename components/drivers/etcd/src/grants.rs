//! Converts between the grants of our RBAC and etcd's permissions.

use proto::etcdserverpb::Permission;
use proto::etcdserverpb::permission::Type;
use rights::{Grant, Key, Right, Scope};

const RIGHTS: [(Type, Right); 3] =
    [(Type::Read, Right::Read), (Type::Write, Right::Write), (Type::Readwrite, Right::ReadWrite)];

/// Converts a grant into etcd's permission. Returns `None` for a grant on other keys than those of the etcd port.
pub fn permission_of(grant: &Grant) -> Option<Permission> {
    let Scope::Etcd(Key(key), Key(range_end)) = grant.scope.clone() else { return None };
    let (kind, _) = RIGHTS.into_iter().find(|(_, right)| *right == grant.right)?;
    Some(Permission { perm_type: kind.into(), key, range_end })
}

/// Converts etcd's permission into a grant. Returns `None` for a permission of an unknown type.
pub fn grant_of(Permission { perm_type, key, range_end }: Permission) -> Option<Grant> {
    let (_, right) = RIGHTS.into_iter().find(|(kind, _)| *kind as i32 == perm_type)?;
    Some(Grant { scope: Scope::Etcd(Key(key), Key(range_end)), right })
}
