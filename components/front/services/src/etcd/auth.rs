//! etcd's service Auth. Reads and logins use this server's copy of the RBAC policy. Changes are sent to the coordinator
//! (PD), which stores the policy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use client::admin::{AdminClient, AskError, AuthState};
use etcd::{Error, Front};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::permission::Type;
use rights::{Change, ChangeError, Grant, Key, Need, Password, Policy, ROOT, Scope};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Code::{FailedPrecondition, InvalidArgument, Unknown};

use super::logins::{Logins, Machine};
use super::needs::{Check, NO_NAME, auth_error};
use crate::access::{Access, Authorizer};

/// A change of the policy waits at most `COPY_TIMEOUT` for the next version of the policy to reach this server. The
/// change fails after `MAX_VAIN_WAITS` waits in which no new version came.
const COPY_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_VAIN_WAITS: usize = 25;
/// The longest password. The limit makes sure that each password fits into the message of a login.
const MAX_PASSWORD_BYTES: usize = 1024;

/// After this error, an etcd client that has a password goes on without a login.
const NOT_ENABLED: Error = auth_error(FailedPrecondition, "etcdserver: authentication is not enabled");
const WRONG_LOGIN: Error =
    auth_error(InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
const NO_PASSWORD: Error = auth_error(Unknown, "auth: authentication failed, password was given for no password user");
const NO_USER: Error = auth_error(FailedPrecondition, "etcdserver: user name not found");
const NO_ROLE: Error = auth_error(FailedPrecondition, "etcdserver: role name not found");
const BAD_CHANGE: Error = auth_error(InvalidArgument, "etcdserver: invalid auth management");

type Changed = Result<pb::HeaderResponse, Error>;

pub(super) struct Auth {
    front: Front,
    pub(super) authorizer: Authorizer,
    admin: AdminClient,
    logins: Logins,
    /// Lets the changes of this server run one at a time. Each is a compare-and-swap on the policy's revision, so
    /// concurrent changes would only make each other fail.
    turn: Mutex<()>,
}

impl Auth {
    pub(super) fn new(front: Front, authorizer: Authorizer, admin: AdminClient) -> Self {
        Self { front, authorizer, admin, logins: Logins::new(), turn: Mutex::default() }
    }

    /// Returns the cluster version, which decides the algorithm for the hashes of new passwords.
    fn level(&self) -> u32 {
        self.front.config().level.load(Ordering::Relaxed)
    }

    /// Checks a user's password, and returns the user's auth token (J16).
    pub(super) async fn log_in(&self, access: &Access, login: pb::AuthenticateRequest) -> Result<String, Error> {
        let pb::AuthenticateRequest { name, password } = login;
        if !self.authorizer.rules().policy().enabled {
            return Err(NOT_ENABLED);
        }
        let stored = self.authorizer.rules().policy().users.get(&name).and_then(|user| user.password);
        let attempt = Attempt { access, user: stored.map(|_| name.as_str()) };
        let fits =
            self.logins.fits(machine(access), &name, password, stored.unwrap_or(Password::decoy(self.level()))).await?;
        // The password may have changed while the hash was computed. The old password must not get the new token.
        let rules = self.authorizer.rules();
        let token = match rules.policy().users.get(&name).map(|user| user.password) {
            Some(None) => Err(NO_PASSWORD),
            Some(present) if fits && present == stored => rules.policy().token_of(&name).ok_or(WRONG_LOGIN),
            _ => Err(WRONG_LOGIN),
        };
        token.inspect(|_| std::mem::forget(attempt))
    }

    pub(super) fn status(&self) -> pb::AuthStatusResponse {
        let Policy { enabled, revision, .. } = *self.authorizer.rules().policy();
        pb::AuthStatusResponse { header: self.front.header(), enabled, auth_revision: revision }
    }

    pub(super) fn users(&self) -> pb::AuthUserListResponse {
        let users = self.authorizer.rules().policy().users.keys().cloned().collect();
        pb::AuthUserListResponse { header: self.front.header(), users }
    }

    pub(super) fn roles(&self) -> pb::AuthRoleListResponse {
        let roles = self.authorizer.rules().policy().roles.keys().cloned().collect();
        pb::AuthRoleListResponse { header: self.front.header(), roles }
    }

    pub(super) fn user(&self, access: &Access, name: &str) -> Result<pb::AuthUserGetResponse, Error> {
        Check::new(access).root_unless(access.rights().user() == Some(name))?;
        let roles = self.authorizer.rules().policy().users.get(name).ok_or(NO_USER)?.roles.iter().cloned().collect();
        Ok(pb::AuthUserGetResponse { header: self.front.header(), roles })
    }

    /// Answers RoleGet. The answer has only the role's permissions on keys of the etcd port.
    pub(super) fn role(&self, access: &Access, name: &str) -> Result<pb::AuthRoleGetResponse, Error> {
        let rules = self.authorizer.rules();
        let caller = access.rights().user().and_then(|user| rules.policy().users.get(user));
        Check::new(access).root_unless(caller.is_some_and(|caller| caller.roles.contains(name)))?;
        let granted = rules.policy().roles.get(name).ok_or(NO_ROLE)?.iter().filter_map(etcd::permission_of);
        let all = pb::Permission { perm_type: Type::Readwrite.into(), key: "".into(), range_end: "\0".into() };
        let perm = if name == ROOT { vec![all] } else { granted.collect() };
        Ok(pb::AuthRoleGetResponse { header: self.front.header(), perm })
    }

    pub(super) async fn add_user(&self, access: &Access, mut request: pb::AuthUserAddRequest) -> Changed {
        if request.options.is_some_and(|options| options.no_password) {
            request.password.clear();
        }
        let password = self.hash(access, request.password, &request.hashed_password).await?;
        self.change(access, Change::AddUser { user: request.name, password, roles: Vec::new(), confine: None }).await
    }

    pub(super) async fn set_password(&self, access: &Access, request: pb::AuthUserChangePasswordRequest) -> Changed {
        let password = self.hash(access, request.password, &request.hashed_password).await?;
        self.change(access, Change::SetPassword { user: request.name, password }).await
    }

    /// Hashes a new password. Returns `None` for an empty one, which means that the user has no password. Refuses a
    /// hash that the client has computed (`ready_made`).
    async fn hash(&self, access: &Access, password: String, ready_made: &str) -> Result<Option<Password>, Error> {
        if !ready_made.is_empty() || password.len() > MAX_PASSWORD_BYTES {
            return Err(Error::Invalid(format!("give a password of at most {MAX_PASSWORD_BYTES} bytes, and no hash")));
        }
        if password.is_empty() {
            return Ok(None);
        }
        self.logins.hash(machine(access), password, self.level()).await.map(Some)
    }

    pub(super) async fn grant(&self, access: &Access, request: pb::AuthRoleGrantPermissionRequest) -> Changed {
        let permission = request.perm.ok_or(auth_error(InvalidArgument, "etcdserver: permission not given"))?;
        let Grant { scope, right } = etcd::grant_of(permission).ok_or(BAD_CHANGE)?;
        self.change(access, Change::Grant { role: request.name, scope, right, add_role: false }).await
    }

    /// Changes the policy, and returns when this server has the new policy on disk. Other servers may still lack it;
    /// `ctl health` names them (J6).
    pub(super) async fn change(&self, access: &Access, change: Change) -> Changed {
        let mut access = access.clone();
        // A race that is lost to another server's change does not count as a failure, because that change brings a new
        // policy. A burst of changes at the leader can win many races in a row.
        let mut vain_waits = 0;
        while vain_waits < MAX_VAIN_WAITS {
            let turn = self.turn.lock().await;
            // Read the revision before the rights are refreshed. The leader accepts the change only at this revision,
            // so never under a policy that the caller was not checked against.
            let rules = self.authorizer.rules();
            access.refresh();
            Check::new(&access).need(Need::Root)?;
            check_as_etcd(rules.policy(), &change)?;
            // The request runs in a task, because the audit log must name the caller even if the caller disconnects.
            let mut asked =
                tokio::spawn(ask(self.admin.clone(), access.clone(), rules.policy().revision, change.clone()));
            // Release `turn` as soon as the new policy is here: the next change needs only that, while the leader's
            // answer may wait for a slow store. A change without an effect brings no new policy, so the answer ends the
            // wait too.
            let answer = layer::unless(timeout(COPY_TIMEOUT, access.clone().changed()), &mut asked).await;
            drop(turn);
            let answer = if let Some(answer) = answer { answer } else { asked.await };
            match answer.map_err(|_| Error::Stopped)?? {
                Some(state) if state.late_stores.contains(&self.front.config().store.0) => break,
                Some(_) => return Ok(pb::HeaderResponse { header: self.front.header() }),
                None => vain_waits += usize::from(timeout(COPY_TIMEOUT, access.changed()).await.is_err()),
            }
        }
        Err(Error::Timeout)
    }
}

/// Writes a failed login to the audit log when it is dropped. So the login is logged even if its caller disconnects
/// before the refusal. A successful login calls `mem::forget` on this guard.
struct Attempt<'a> {
    access: &'a Access,
    /// The name is logged only if such a user has a password. Any other name may be a password that was typed into the
    /// wrong field.
    user: Option<&'a str>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.access.audit_refusal(&format!("a login as {} has failed", self.user.unwrap_or("(unknown)")));
    }
}

fn machine(access: &Access) -> Machine {
    Some(access.caller()?.address?.ip())
}

/// Makes the checks that etcd has and our policy lacks, with etcd's texts. Clients depend on them:
/// `etcdctl auth enable` adds the role `root` when the error says that it is missing.
fn check_as_etcd(policy: &Policy, change: &Change) -> Result<(), Error> {
    let is_kept = |name: &str| policy.enabled && name == ROOT;
    match change {
        Change::Enable { .. } if !policy.enabled => match policy.users.get(ROOT) {
            None => Err(auth_error(FailedPrecondition, "etcdserver: root user does not exist")),
            Some(user) if user.roles.contains(ROOT) => Ok(()),
            Some(_) => Err(auth_error(FailedPrecondition, "etcdserver: root user does not have root role")),
        },
        Change::DeleteUser { user: name } | Change::DeleteRole { role: name } if is_kept(name) => Err(BAD_CHANGE),
        Change::RevokeRole { user, role } if is_kept(user) && is_kept(role) => Err(BAD_CHANGE),
        Change::Grant { scope: Scope::Etcd(Key(key), _), .. } if key.is_empty() => Err(BAD_CHANGE),
        Change::AddUser { user, .. } if user.is_empty() => Err(NO_NAME),
        Change::AddRole { role } if role.is_empty() => {
            Err(auth_error(InvalidArgument, "etcdserver: role name is empty"))
        }
        _ => Ok(()),
    }
}

/// Sends a change to the coordinator's leader. Returns `None` if the policy is no longer at `revision`. Writes the
/// change to the audit log here, because the leader's own line names only this store and not the user.
async fn ask(admin: AdminClient, access: Access, revision: u64, change: Change) -> Result<Option<AuthState>, Error> {
    match admin.change_auth_at(Some(revision), &change).await {
        Ok(outcome) => outcome.map(Some).map_err(of_change).inspect(|_| access.audit_change(&change)),
        Err(AskError::Refused { status: 412, .. }) => Ok(None),
        Err(AskError::NoAnswer { .. } | AskError::Refused { status: 500.., .. }) => {
            access.audit_change(&format!(
                "perhaps, for the coordinator has not confirmed it: {:.1000}",
                change.to_string()
            ));
            Err(Error::Timeout)
        }
        Err(AskError::Unreachable { .. } | AskError::NoQuorum { .. }) => Err(Error::NoLeader),
        Err(error) => Err(Error::Invalid(error.to_string())),
    }
}

fn of_change(error: ChangeError) -> Error {
    match error {
        ChangeError::UserExists(_) => auth_error(FailedPrecondition, "etcdserver: user name already exists"),
        ChangeError::RoleExists(_) => auth_error(FailedPrecondition, "etcdserver: role name already exists"),
        ChangeError::NoUser(_) => NO_USER,
        ChangeError::NoRole(_) => NO_ROLE,
        ChangeError::RoleNotGranted(_) => auth_error(FailedPrecondition, "etcdserver: role is not granted to the user"),
        ChangeError::NotGranted(_) => {
            auth_error(FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        ChangeError::NoRoot | ChangeError::EmptyRange => BAD_CHANGE,
        ChangeError::Invalid(sentence) => Error::Invalid(sentence),
    }
}
