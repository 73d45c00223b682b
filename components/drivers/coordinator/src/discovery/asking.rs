//! Takes a question to the leader of the system region.

use std::time::Duration;

use layer::{Pauses, Retry, strict_timeout, unless};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Question, answer};
use types::RequestError;

use super::local_view::Leader;
use super::state::Discovery;
use super::wire::Wire;

/// How long a question waits for a leader that serves (C9).
const HOLD: Duration = Duration::from_millis(1500);
/// The longest wait for the answer of a leader on another store.
const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSES: Pauses = Pauses::growing_ms(5, 100);

/// Repeats the question only after a certain refusal. `wire` also reaches this store itself.
pub(super) async fn ask_leader(
    discovery: &Discovery,
    wire: &dyn Wire,
    mut question: Question,
) -> Result<Answer, RequestError> {
    let executor = discovery.executor();
    let mut retry = Retry::until(executor, PAUSES, executor.now() + HOLD);
    loop {
        let (leader, id, cluster) =
            discovery.read(|state| (state.known.leader(), state.known.id(), state.known.cluster()));
        if let Some(leader) = leader {
            question.cluster_id = cluster.unwrap_or_default().0;
            let reply = wire.ask(&leader.destination(), question.clone());
            let answer =
                if id == Some(leader.store) { reply.await } else { await_other(discovery, &leader, reply).await };
            if !is_elsewhere(&answer) {
                return answer;
            }
            retry.pause().await;
        }
        let left = retry.left();
        if left.is_zero()
            || strict_timeout(executor, left, discovery.until(&|state| state.known.leader())).await.is_none()
        {
            return Err(RequestError::ServerIsBusy { reason: "the coordinator has no leader that serves" });
        }
    }
}

/// The machine of a former leader may have vanished, and its answer must not come after that of its successor (C12).
async fn await_other(
    discovery: &Discovery,
    leader: &Leader,
    reply: layer::Reply<Answer>,
) -> Result<Answer, RequestError> {
    let term = leader.term;
    let succeeded = async { discovery.until(&|state| (state.known.newest_term() > term).then_some(())).await };
    let answer = strict_timeout(discovery.executor(), TIMEOUT, unless(succeeded, reply)).await.flatten();
    let answer = answer.unwrap_or(Err(RequestError::Undetermined { reason: "the coordinator has not answered" }));
    let is_unreached = matches!(answer, Err(RequestError::Undetermined { .. } | RequestError::ServerIsBusy { .. }));
    if is_unreached || refusal_code(&answer) == Some(Code::OtherCluster) {
        discovery.change(|state| state.known.doubt(term));
    }
    answer
}

/// Whether the question had no effect, because it has not reached a coordinator that serves.
fn is_elsewhere(answer: &Result<Answer, RequestError>) -> bool {
    matches!(answer, Err(RequestError::NotLeader { .. } | RequestError::ServerIsBusy { .. }))
        || matches!(refusal_code(answer), Some(Code::NotLeader | Code::OtherCluster))
}

fn refusal_code(answer: &Result<Answer, RequestError>) -> Option<Code> {
    match answer {
        Ok(Answer { kind: Some(answer::Kind::Refusal(refusal)) }) => Some(refusal.code()),
        _ => None,
    }
}
