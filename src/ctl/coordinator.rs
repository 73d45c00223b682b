//! `raftyard ctl init` and `raftyard ctl coordinator`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use client::admin::{AdminClient, AskError, Founding, Watch};
use client::http::Method;
use overview::hosting::{Hosting, Mode};
use serde_json::json;
use tokio::runtime::Handle;
use types::{ClusterKind, StoreId};

use super::args::{CoordinatorCommand, CtlArgs};
use super::confirm::{confirm, is_asked};
use super::error::CtlError;
use super::kind;
use super::output::{Output, left, list, printable, right, table};
use crate::hints::hint;
use crate::waiting::{Waiting, poll};

/// Founds a cluster, and waits until it serves. The seeds may still be starting. Each of the two waits ends after the
/// timeout.
pub async fn init(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    replicas: Option<u32>,
    wanted: Option<ClusterKind>,
) -> Result<(), CtlError> {
    let timeout = args.timeout();
    let found = async || match cluster.init(replicas, wanted).await {
        Err(AskError::Stranger { .. } | AskError::Refused { status: 404, .. }) => Err(CtlError::NotHosted),
        Err(AskError::Refused { status: 422, .. }) if wanted.is_some() => Err(CtlError::Usage(
            "this server's release takes no --api at `init`: leave the flag out, and start the seeds with it"
                .to_owned(),
        )),
        answer => Ok(answer?),
    };
    // A repetition is harmless. A mapped port accepts connections before its server listens, and closes them.
    let may_pass = |error: &CtlError| {
        use AskError::{NoAnswer, Refused, Unreachable};
        matches!(error, CtlError::Ask(Unreachable { .. } | NoAnswer { .. } | Refused { status: 503, .. }))
    };
    let founding = until("the seeds", timeout, found, |answer| !answer.as_ref().is_err_and(may_pass)).await?;
    let Founding { cluster_id, founded } = founding;

    let serves = |hosting: &Hosting| match &hosting.serving {
        Some(serving) => serving.is_ready,
        // A founder names no cluster while it opens its data.
        None => hosting.mode == Mode::Single && !founded,
    };
    let what = "the stores to join and to copy the first regions";
    let hosting = until(what, timeout, async || cluster.hosting().await, |answer| answer.as_ref().is_ok_and(serves));
    let hosting = hosting.await?;
    if !serves(&hosting) {
        let overview = Watch::new(cluster, Vec::new).overview().await;
        if !overview.problems.is_empty() {
            let problems: Vec<&str> = overview.problems.iter().map(|problem| problem.text.as_str()).collect();
            return Err(CtlError::NotReady { cluster: cluster_id, why: printable(&problems.join(" ")) });
        }
    }
    // After the wait: a seed that has a kind in its settings decides when it joins. A store under a single coordinator
    // tells no kind.
    let before = cluster.kind().await.ok();
    let wanted = match wanted {
        None if before == Some(ClusterKind::Open) && is_asked(args.yes) => Some(kind::ask()?),
        wanted => wanted,
    };
    if let Some(wanted) = wanted.filter(|wanted| before != Some(*wanted)) {
        kind::decide(args, wanted).await?;
    }
    let kind = wanted.or(before);
    let did = match (founded, kind == before) {
        (true, _) if io::stdout().is_terminal() => "was created, and is ready",
        // Scripts look for these words.
        (true, _) => "is founded, and serves",
        (false, true) => "exists already; nothing was changed",
        (false, false) => "exists already, and has its kind now",
    };
    let mut answer = json!(founding);
    answer["kind"] = json!(kind.map(|kind| kind.to_string()));
    output.show(&answer, || format!("cluster {cluster_id} {did}\n\n{}", told(&hosting)))?;
    // Programs take standard output as it always was.
    match kind {
        Some(ClusterKind::Open) => crate::hints::tell(kind::STILL_OPEN),
        Some(kind) if !output.json => eprintln!("kind: {kind}"),
        _ => {}
    }
    Ok(())
}

/// Shows the coordinator, or gives it a command and waits for the end, at most for the timeout of the flags.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&CoordinatorCommand>,
) -> Result<(), CtlError> {
    let hosting = cluster.hosting().await?;
    let shown = || output.show(&json!(hosting), || told(&hosting));
    match (command, hosting.mode) {
        (_, Mode::Empty) => Err(CtlError::NotFounded),
        (None | Some(CoordinatorCommand::Show), Mode::Single) if hosting.store_id.is_none() => {
            // Any other process may lack the path of a hosted coordinator too.
            cluster.pd(Method::Get, "/cluster", None).await?;
            shown()
        }
        (None | Some(CoordinatorCommand::Show), _) | (Some(CoordinatorCommand::MoveIn), Mode::Hosted) => shown(),
        (Some(CoordinatorCommand::Transfer { .. }), Mode::Single) => Err(CtlError::NotHosted),
        (Some(CoordinatorCommand::Transfer { store }), Mode::Hosted) => {
            transfer(cluster, output, StoreId(store.id(cluster).await?), args.timeout()).await
        }
        (Some(CoordinatorCommand::MoveIn), Mode::Single) => {
            confirm(
                args.yes,
                "This moves the coordinator into the stores. It cannot be undone, and earlier releases no longer start.",
            )?;
            move_in(cluster, output, args.timeout()).await
        }
    }
}

async fn transfer(cluster: &AdminClient, output: Output, store: StoreId, timeout: Duration) -> Result<(), CtlError> {
    cluster.transfer_coordinator(store).await?;
    let leads = |hosting: &Hosting| hosting.serving.is_some() && hosting.leader == Some(store.0);
    let what = format!("store {store} to lead the coordinator");
    let hosting = until(&what, timeout, async || cluster.hosting().await, |answer| answer.as_ref().is_ok_and(leads));
    let hosting = hosting.await?;
    if !leads(&hosting) {
        return Err(CtlError::Unfinished(what));
    }
    output.show(&json!(hosting), || format!("store {store} leads the coordinator"))
}

async fn move_in(cluster: &AdminClient, output: Output, timeout: Duration) -> Result<(), CtlError> {
    let what = "a store to lead the coordinator";
    let goes_on = |error: &AskError| matches!(error, AskError::Refused { status: 503, .. });
    let progress =
        until(what, timeout, async || cluster.move_in().await, |answer| !answer.as_ref().is_err_and(goes_on));
    let progress = match progress.await {
        Err(AskError::Stranger { .. } | AskError::Refused { status: 404, .. }) => return Err(CtlError::CannotMoveIn),
        Err(error) if goes_on(&error) => return Err(CtlError::Unfinished(what.to_owned())),
        answer => answer?,
    };
    let seeds = progress.addresses.join(",");
    output.show(&json!(progress), || {
        format!(
            "the stores host the coordinator now. Keep the old process running until all of this is done:\n\
             - give `raftyard ctl` the new addresses: export RAFTYARD_PD={seeds}\n\
             - restart the stores one by one with --join {seeds}\n\
             - give all clients these addresses"
        )
    })
}

/// [`poll`], with a notice that names the wait.
async fn until<T>(what: &str, timeout: Duration, ask: impl AsyncFn() -> T, is_final: impl Fn(&T) -> bool) -> T {
    let _waiting = Waiting::begin(&Handle::current(), what);
    poll(timeout, ask, is_final).await
}

/// The voters, and a line about a leader that is missing.
fn told(hosting: &Hosting) -> String {
    if hosting.mode != Mode::Hosted {
        return hint(
            "the coordinator is a process of its own; `raftyard ctl coordinator move-in` moves it into the stores",
        );
    }
    let leader = hosting.serving.as_ref().and(hosting.leader);
    let row = |store: &u64| {
        let role = if leader == Some(*store) { "leader" } else { "voter" };
        [
            right("store", store),
            left("coordinator", role),
            left("address", list(hosting.address_of(*store).map(str::to_owned))),
        ]
    };
    let mut voters = hosting.voters.clone();
    voters.sort_unstable();
    let voters = table(voters.iter().map(row), "no voter is known yet");
    if leader.is_some() { voters } else { voters + &hint("\nno leader serves: `raftyard ctl health` says why") }
}
