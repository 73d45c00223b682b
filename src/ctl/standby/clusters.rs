//! The connections of `ctl standby` to both clusters, and the copy of the policy (M12, M14, M20).

use std::collections::BTreeMap;

use client::admin::{AdminClient, AskError};
use client::http::Method;
use client::{PdClient, PdError, database};
use futures::future::{BoxFuture, try_join, try_join3};
use futures::lock::Mutex as AsyncMutex;
use parking_lot::Mutex;
use rights::{Change, Policy, ROOT};
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::json;
use standby::{Error, Outside, Site, Survey};
use types::{ClusterId, ClusterKind, StandbyFault, Timestamp, level};

use super::args::StandbyArgs;
use crate::ctl::args::{CtlArgs, SecurityArgs};
use crate::ctl::backup::time;
use crate::ctl::error::CtlError;
use crate::ctl::output::printable;
use crate::ctl::{check_right, cluster_id, data, upgrade};
use crate::hints;

/// The most servers of a cluster that a record names.
const MAX_ADDRESSES: usize = 7;

pub(super) struct Clusters<'a> {
    args: &'a CtlArgs,
    wanted: &'a StandbyArgs,
    own: &'a AdminClient,
    /// The connection that was made last. All checks of one command, or of one run of the replicator, share it.
    primary: Mutex<Option<Primary>>,
    /// The revisions of both policies after the last copy. The lock is held during a copy, because the later of two
    /// copies at a time would be refused.
    copied: AsyncMutex<Option<(u64, u64)>>,
}

/// The clients of the primary.
#[derive(Clone)]
struct Primary {
    /// The arguments with the primary's addresses and certificates.
    args: CtlArgs,
    /// The client of the HTTP paths. Its addresses are renewed at each survey.
    admin: AdminClient,
    /// The client of the coordinator, which follows the coordinator's members by itself.
    pd: PdClient,
}

/// Gives a site without an address.
async fn open(args: &CtlArgs, admin: &AdminClient) -> Result<(Site, PdClient), CtlError> {
    let pd = data::connect(args, args.timeout()).await?;
    let ((), kind, reached) =
        try_join3(check_right(args, admin.auth()), async { Ok(admin.kind().await?) }, upgrade::level(admin)).await?;
    if !matches!(kind, ClusterKind::TXN | ClusterKind::Open) {
        return Err(CtlError::NoTransactions(kind));
    } else if reached < level::STANDBY {
        let advice = "an earlier release would write in a standby: upgrade all servers, and run \
                      `raftyard ctl upgrade finish`; a cluster under pd-server can have no standby";
        return Err(CtlError::Usage(advice.to_owned()));
    }
    let hello = database::check(database::hello_in(&pd, None).await?)?;
    let client = database::of_tool(pd.clone(), Some(&hello), args.timeout()).client()?;
    Ok((Site { client, id: pd.cluster_id(), address: String::new() }, pd))
}

/// Returns the advertised addresses of a cluster's coordinator, because `--pd` may mean something else at another site.
async fn servers(pd: &PdClient) -> Result<Vec<String>, CtlError> {
    // The further URLs of the leader are the seeds of its `--join`, which may long belong to other machines.
    let urls = pd.get_members().await?.members.into_iter().filter_map(|member| member.client_urls.into_iter().next());
    let mut hosts = Vec::from_iter(urls.map(|url| url.rsplit("://").next().unwrap_or_default().to_owned()));
    hosts.truncate(MAX_ADDRESSES);
    Ok(hosts)
}

/// Returns a client that asks the servers which answer first, and no server of another cluster. A dead machine at the
/// head of the addresses would otherwise cost each request its timeout.
async fn choose_servers(args: &mut CtlArgs) -> Result<AdminClient, CtlError> {
    let admin = AdminClient::new(args.pd.clone(), args.timeout()).secured(args.security.open()?);
    let admin = admin.of_seeds().await.map_err(PdError::from)?;
    args.pd = admin.addresses().to_vec();
    Ok(admin)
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
        Self { args, wanted, own, primary: Mutex::default(), copied: AsyncMutex::default() }
    }

    pub(super) async fn own_site(&self) -> Result<Site, CtlError> {
        let (site, pd) = open(self.args, self.own).await?;
        Ok(Site { address: servers(&pd).await?.join(","), ..site })
    }

    async fn connect_primary(&self, address: &str) -> Result<Site, CtlError> {
        if !address.split(',').all(|one| one.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())) {
            return Err(CtlError::Usage("write each address as host:port, with the main port of a server".to_owned()));
        }
        let security = self.source_security();
        let mut args = CtlArgs { pd: address.split(',').map(str::to_owned).collect(), security, ..self.args.clone() };
        let admin = choose_servers(&mut args).await?;
        let ((site, pd), ()) = try_join(open(&args, &admin), self.check_level(&admin)).await?;
        *self.primary.lock() = Some(Primary { args, admin, pd });
        Ok(Site { address: address.to_owned(), ..site })
    }

    fn primary(&self) -> Primary {
        self.primary.lock().clone().expect("a command connects to the primary before it asks the primary")
    }

    /// Converts an error of a request to the primary. A refusal needs a person, and all other errors may pass.
    fn at_primary(&self, address: &str, error: &CtlError) -> Error {
        let text = format!("the primary at {address}: {error}");
        match error {
            // The usual advice has `--pd`, which names the standby here.
            CtlError::Ask(AskError::Unreachable { source, .. }) => {
                let advice = "start its servers, or repair the network to them";
                Error::Unreachable(format!("the primary at {address} cannot be reached: {source}; {advice}"))
            }
            // A replicator runs for months, and its certificate may be away for a moment while it is renewed.
            CtlError::Certificate(_) if self.wanted.is_replicator() => Error::Failed(text),
            CtlError::Usage(_)
            | CtlError::Certificate(_)
            | CtlError::NoTransactions(_)
            | CtlError::Ask(AskError::Refused { status: 403, .. }) => Error::Refused(text),
            _ => Error::Failed(text),
        }
    }

    /// The certificates for the primary.
    pub(super) fn source_security(&self) -> SecurityArgs {
        self.wanted.source().map_or_else(|| self.args.security.clone(), SecurityArgs::of_flags)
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

    /// Returns whether rights are on at this cluster.
    pub(super) async fn has_rights(&self) -> Result<bool, CtlError> {
        Ok(policy(self.own.auth()).await?.enabled)
    }

    async fn survey_both(&self) -> Result<Survey, CtlError> {
        let Primary { mut args, pd, .. } = self.primary();
        args.pd = servers(&pd).await?;
        let servers = args.pd.join(",");
        let admin = choose_servers(&mut args).await?;
        let (theirs, standby_has_rights, id) =
            try_join3(policy(admin.auth()), self.has_rights(), cluster_id(&admin)).await?;
        if id != Some(pd.cluster_id().0) {
            return Err(Error::Failed(format!("another cluster answers at its advertised addresses {servers}")).into());
        }
        *self.primary.lock() = Some(Primary { args, admin, pd });
        Ok(Survey { servers, primary_has_rights: theirs.enabled, standby_has_rights })
    }

    /// Returns whether the policy equals that of the connected primary, and whether the switch of rights does.
    pub(super) async fn compare_policy(&self) -> Result<(bool, bool), CtlError> {
        let primary = self.primary().admin;
        let (theirs, own) = try_join(policy(primary.auth_with_hashes()), policy(self.own.auth_with_hashes())).await?;
        Ok((is_copy(&theirs, &own), theirs.enabled == own.enabled))
    }

    async fn copy(&self, Site { address, id, .. }: &Site) -> Result<(), Error> {
        let here = |cause: String| Error::Failed(format!("this cluster: {cause}"));
        let mut copied = self.copied.lock().await;
        let read = async {
            let Primary { args, admin: primary, .. } = self.primary();
            // Each read of the hashes is a line in the audit, so compare the revisions first.
            let ((), theirs, own) =
                try_join3(self.check_level(&primary), policy(primary.auth()), policy(self.own.auth())).await?;
            if theirs.revision == 0 || *copied == Some((theirs.revision, own.revision)) {
                return Ok(None);
            }
            let theirs = policy(primary.auth_with_hashes()).await?;
            // After the read: a new cluster may have taken the address.
            if data::connect(&args, args.timeout()).await?.cluster_id() != *id {
                return Err(Error::Failed("it is now another cluster".to_owned()).into());
            }
            Ok(Some((theirs, own)))
        };
        let Some((theirs, own)) = read.await.map_err(|error| self.at_primary(address, &error))? else { return Ok(()) };
        let security = self.args.security.open().map_err(|error| here(error.to_string()))?;
        if let Some(name) = security.name().filter(|name| own.enabled && own.users.contains_key(&**name))
            && !theirs.users.get(&*name).is_some_and(|user| user.roles.contains(ROOT))
        {
            return Err(here(format!("the copy would take root from the user {name:?}: use a server's certificate")));
        }
        let revision = theirs.revision;
        let changed = self.own.change_auth_at(Some(own.revision), &Change::Copy { saved: Box::new(theirs) }).await;
        let state = changed.map_err(|error| here(error.to_string()))?.map_err(|error| here(error.to_string()))?;
        *copied = Some((revision, state.policy.revision));
        Ok(())
    }
}

impl Outside for Clusters<'_> {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Site, Error>> {
        Box::pin(async move { self.connect_primary(address).await.map_err(|error| self.at_primary(address, &error)) })
    }

    fn survey<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<Survey, Error>> {
        Box::pin(async move { self.survey_both().await.map_err(|error| self.at_primary(&primary.address, &error)) })
    }

    fn copy_policy<'a>(&'a self, primary: &'a Site) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.copy(primary))
    }

    fn report<'a>(&'a self, _: &'a Site, standby: ClusterId, fault: Option<StandbyFault>) -> BoxFuture<'a, bool> {
        let path = format!("/standbys/{}", standby.0);
        let primary = self.primary().admin;
        Box::pin(async move {
            let answer = primary.pd(Method::Post, &path, Some(json!({ "fault": fault }))).await;
            answer.is_ok_and(|answer| answer["stored"] == true)
        })
    }

    fn tell(&self, text: &str) {
        if self.wanted.is_replicator() {
            let now = Timestamp::from_parts(SystemWallClock.unix_ms(), 0);
            hints::tell(&format!("{} {}", time::show(now), printable(text)));
        } else {
            hints::tell(&printable(text));
        }
    }
}
