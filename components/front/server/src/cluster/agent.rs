//! Drives the store's [`Agent`]: gives it the time and the coordinator's answers, and carries its outputs over gRPC.

use std::sync::Arc;

use client::{HeartbeatEvent, PdClient};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use node::agent::{Agent, Answer, Call, Input, Outcome, Output};
use runtime::clock::Clock;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::level::DataLevel;
use super::rebuild::Rebuilder;

/// Runs until it is dropped, or the store's rebuild is decided (H5). The agent's inbox notifies `news`.
pub(crate) async fn drive(
    mut agent: Agent,
    news: Arc<Notify>,
    pd: PdClient,
    level: DataLevel,
    rebuilder: Option<Rebuilder>,
    clock: Arc<dyn Clock>,
) {
    let (level, rebuilder) = (&level, rebuilder.as_ref());
    let (pd, mut stream) = (&pd, pd.region_heartbeats());
    let mut calls = FuturesUnordered::new();
    let mut out = Vec::new();
    loop {
        let wait = agent.deadline().map(|deadline| deadline.since(clock.now()));
        // No branch loses anything when another one is quicker.
        let input = tokio::select! {
            () = news.notified() => Input::Wake,
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => Input::Wake,
            Some((id, outcome)) = calls.next() => match outcome {
                Some(outcome) => Input::Answer(id, outcome),
                None => return,
            },
            event = stream.next() => match event {
                HeartbeatEvent::Opened => Input::StreamOpened,
                HeartbeatEvent::Answer(message) => Input::OperatorStep(message),
            },
        };
        agent.step(clock.now(), input, &mut out);
        for output in out.drain(..) {
            match output {
                // A full queue drops the heartbeat, and the next heartbeat makes up for it.
                Output::RegionHeartbeat(heartbeat) => _ = stream.send(*heartbeat),
                Output::Call(id, request) => calls.push(async move { (id, call(pd, level, rebuilder, request).await) }),
                Output::Job(job) => drop(spawn_blocking(|| job.run())),
            }
        }
    }
}

/// `None` if the answer has decided the rebuild.
async fn call(pd: &PdClient, level: &DataLevel, rebuilder: Option<&Rebuilder>, mut request: Call) -> Option<Outcome> {
    if let (Some(rebuilder), Call::StoreHeartbeat { stats, .. }) = (rebuilder, &mut request) {
        rebuilder.add_to(stats).await;
    }
    let outcome = level.call(pd, request).await;
    if let (Some(rebuilder), Ok(Answer::StoreHeartbeat(answer))) = (rebuilder, &outcome)
        && let Some(repair) = &answer.repair
        && rebuilder.follow(repair).await
    {
        return None;
    }
    Some(outcome)
}
