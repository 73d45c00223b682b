//! The connections of `ctl standby` to both clusters, and the copy of the policy (M12, M14).

use std::collections::BTreeMap;

use client::admin::{AdminClient, AskError};
use client::{PdClient, database};
use futures::future::{BoxFuture, try_join};
use parking_lot::Mutex;
use rights::{Change, Policy, ROOT};
use runtime::clock::{SystemWallClock, WallClock};
use standby::{Error, Outside, Site};
use types::{ClusterKind, Timestamp, level};

use super::args::{StandbyArgs, StandbyCommand};
use crate::ctl::args::{CtlArgs, SecurityArgs};
use crate::ctl::backup::time;
use crate::ctl::error::CtlError;
use crate::ctl::output::printable;
use crate::ctl::{check_right, data, upgrade};
use crate::hints;

/// A record names so many servers of a cluster.
const MAX_ADDRESSES: usize = 7;

pub(super) struct Clusters<'a> {
    args: &'a CtlArgs,
    wanted: &'a StandbyArgs,
    own: &'a AdminClient,
    /// The revisions of both policies after the last copy.
    copied: Mutex<Option<(u64, u64)>>,
}

/// Only a person can mend what does not fit. All else may pass.
fn at_primary(address: &str, error: &CtlError) -> Error {
    let text = format!("the primary at {address}: {error}");
    match error {
        // The usual advice has `--pd`, which names the standby here.
        CtlError::Ask(AskError::Unreachable { source, .. }) => {
            Error::Failed(format!("the primary at {address} cannot be reached: {source}; start its servers"))
        }
        CtlError::Usage(_) | CtlError::NoTransactions(_) | CtlError::Ask(AskError::Refused { status: 403, .. }) => {
            Error::Refused(text)
        }
        _ => Error::Failed(text),
    }
}

/// Gives a site without an address.
async fn open(args: &CtlArgs, admin: &AdminClient) -> Result<(Site, PdClient), CtlError> {
    let pd = data::connect(args, args.timeout()).await?;
    check_right(args, admin.auth()).await?;
    let kind = admin.kind().await?;
    if !matches!(kind, ClusterKind::TXN | ClusterKind::Open) {
        return Err(CtlError::NoTransactions(kind));
    } else if upgrade::level(admin).await? < level::STANDBY {
        let advice = "an earlier release would write in a standby: upgrade all servers, and run \
                      `raftyard ctl upgrade finish`; a cluster under pd-server can have no standby";
        return Err(CtlError::Usage(advice.to_owned()));
    }
    let hello = database::check(database::hello_in(&pd, None).await?)?;
    let client = database::of_tool(pd.clone(), Some(&hello), args.timeout()).client()?;
    Ok((Site { client, id: pd.cluster_id(), address: String::new() }, pd))
}

/// A coordinator in a process of its own has no policy.
async fn policy(answer: impl Future<Output = Result<client::admin::AuthState, AskError>>) -> Result<Policy, CtlError> {
    match answer.await {
        Err(AskError::Refused { status: 501, .. }) => Ok(Policy::default()),
        state => Ok(state?.policy),
    }
}

/// A primary that has never had a policy leaves the standby's alone.
fn is_copy(theirs: &Policy, own: &Policy) -> bool {
    let sizes = |policy: &Policy| BTreeMap::from_iter(policy.quotas.iter().map(|(key, it)| (key.clone(), it.bytes)));
    theirs.revision == 0 || (&theirs.users, &theirs.roles, sizes(theirs)) == (&own.users, &own.roles, sizes(own))
}

impl<'a> Clusters<'a> {
    pub(super) fn new(args: &'a CtlArgs, wanted: &'a StandbyArgs, own: &'a AdminClient) -> Self {
        Self { args, wanted, own, copied: Mutex::default() }
    }

    /// With the advertised addresses, because `--pd` may mean something else at the other site.
    pub(super) async fn own_site(&self) -> Result<Site, CtlError> {
        let (site, pd) = open(self.args, self.own).await?;
        let urls = pd.get_members().await?.members.into_iter().flat_map(|member| member.client_urls);
        let hosts = urls.map(|url| url.rsplit("://").next().unwrap_or_default().to_owned());
        Ok(Site { address: Vec::from_iter(hosts.take(MAX_ADDRESSES)).join(","), ..site })
    }

    fn primary(&self, address: &str) -> Result<(CtlArgs, AdminClient), CtlError> {
        if !address.split(',').all(|one| one.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())) {
            return Err(CtlError::Usage("write each address as host:port, with the main port of a server".to_owned()));
        }
        let security = self.wanted.source().map_or_else(|| self.args.security.clone(), SecurityArgs::of_flags);
        let args = CtlArgs { pd: address.split(',').map(str::to_owned).collect(), security, ..self.args.clone() };
        let admin = AdminClient::new(args.pd.clone(), args.timeout()).secured(args.security.open()?);
        Ok((args, admin))
    }

    async fn check_level(&self, primary: &AdminClient) -> Result<(), CtlError> {
        let (theirs, own) = try_join(upgrade::level(primary), upgrade::level(self.own)).await?;
        if theirs <= own.min(level::NEWEST) {
            return Ok(());
        }
        let advice =
            "it has a later release: upgrade the standby and this program, and run `raftyard ctl upgrade finish`";
        Err(CtlError::Usage(advice.to_owned()))
    }

    /// Refuses a standby at which each client could use all keys (M5).
    pub(super) async fn check_rights(&self, address: &str) -> Result<(), CtlError> {
        let theirs = async { policy(self.primary(address)?.1.auth()).await };
        if theirs.await.map_err(|error| at_primary(address, &error))?.enabled && !policy(self.own.auth()).await?.enabled
        {
            let advice = "rights are on at the primary, and off here, so each client could use all keys: first run \
                          `raftyard ctl user add admin --role root` and `raftyard ctl auth enable`, or give --without-rights";
            return Err(Error::Refused(advice.to_owned()).into());
        }
        Ok(())
    }

    pub(super) async fn has_equal_policy(&self, address: &str) -> Result<bool, CtlError> {
        let (_, primary) = self.primary(address)?;
        let (theirs, own) = try_join(policy(primary.auth_with_hashes()), policy(self.own.auth_with_hashes())).await?;
        Ok(is_copy(&theirs, &own))
    }

    async fn copy(&self, Site { address, id, .. }: &Site) -> Result<(), Error> {
        let here = |cause: String| Error::Failed(format!("this cluster: {cause}"));
        let read = async {
            let (args, primary) = self.primary(address)?;
            self.check_level(&primary).await?;
            // Each read of the hashes is a line in the audit.
            let (theirs, own) = try_join(policy(primary.auth()), policy(self.own.auth())).await?;
            if theirs.revision == 0 || *self.copied.lock() == Some((theirs.revision, own.revision)) {
                return Ok(None);
            }
            let theirs = policy(primary.auth_with_hashes()).await?;
            // After the read: a new cluster may have taken the address.
            if data::connect(&args, args.timeout()).await?.cluster_id() != *id {
                return Err(Error::Failed("it is now another cluster".to_owned()).into());
            }
            Ok(Some((theirs, own)))
        };
        let Some((theirs, own)) = read.await.map_err(|error| at_primary(address, &error))? else { return Ok(()) };
        let security = self.args.security.open().map_err(|error| here(error.to_string()))?;
        if let Some(name) = security.name().filter(|name| own.enabled && own.users.contains_key(&**name))
            && !theirs.users.get(&*name).is_some_and(|user| user.roles.contains(ROOT))
        {
            return Err(here(format!("the copy would take root from the user {name:?}: use a server's certificate")));
        }
        let revision = theirs.revision;
        let changed = self.own.change_auth_at(Some(own.revision), &Change::Copy { saved: Box::new(theirs) }).await;
        let state = changed.map_err(|error| here(error.to_string()))?.map_err(|error| here(error.to_string()))?;
        *self.copied.lock() = Some((revision, state.policy.revision));
        Ok(())
    }
}

impl Outside for Clusters<'_> {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site, Error>> {
        let connect = async move {
            let (args, admin) = self.primary(address)?;
            let (site, _) = open(&args, &admin).await?;
            self.check_level(&admin).await?;
            Ok(Site { address: address.to_owned(), ..site })
        };
        Box::pin(async move { connect.await.map_err(|error| at_primary(address, &error)) })
    }

    fn copy_policy<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.copy(primary))
    }

    fn tell(&self, text: &str) {
        match self.wanted.command {
            Some(StandbyCommand::Replicate) => {
                let now = Timestamp::from_parts(SystemWallClock.unix_ms(), 0);
                hints::tell(&format!("{} {}", time::show(now), printable(text)));
            }
            _ => hints::tell(&printable(text)),
        }
    }
}
