//! Timestamps, over `Tso` streams that stay open between questions.

use parking_lot::Mutex;
use proto::pdpb::pd_client::PdClient as Stub;
use proto::pdpb::{RequestHeader, TsoRequest, TsoResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};
use types::Timestamp;

use crate::pd::answer::checked;
use crate::pd::client::PdClient;
use crate::pd::error::PdError;

const CALL: &str = "Tso";

/// Most streams that are kept for later questions.
const MAX_IDLE_STREAMS: usize = 4;

/// Streams without an open question.
///
/// A caller takes a stream for one question, and returns it only with the answer read. So no caller gets the answer to
/// an earlier question (T17).
#[derive(Default)]
pub(super) struct IdleStreams(Mutex<Vec<TsoStream>>);

struct TsoStream {
    questions: mpsc::Sender<TsoRequest>,
    answers: Streaming<TsoResponse>,
    /// That of its connection. A stream of an earlier one may lead to a silent server, or to a former leader.
    generation: u64,
}

impl IdleStreams {
    fn take(&self, generation: u64) -> Option<TsoStream> {
        let mut idle = self.0.lock();
        idle.retain(|stream| stream.generation >= generation);
        idle.pop()
    }

    async fn ask(&self, pd: Channel, generation: u64, question: TsoRequest) -> Result<Response<TsoResponse>, Status> {
        let idle = self.take(generation);
        let mut stream = match idle {
            Some(stream) if stream.questions.try_send(question.clone()).is_ok() => stream,
            // In a box, because every question would otherwise carry this large future.
            _ => Box::pin(TsoStream::open(pd, generation, question)).await?,
        };
        let answer = stream.answers.message().await.and_then(|answer| answer.ok_or_else(closed));
        // The other streams lead to the same member.
        let answer = answer.inspect_err(|_| self.0.lock().clear())?;
        let mut idle = self.0.lock();
        if idle.len() < MAX_IDLE_STREAMS {
            idle.push(stream);
        }
        Ok(Response::new(answer))
    }
}

impl TsoStream {
    async fn open(pd: Channel, generation: u64, first: TsoRequest) -> Result<Self, Status> {
        let (questions, body) = mpsc::channel(1);
        // Before the call: pd-server confirms a stream only with its first answer.
        questions.try_send(first).expect("a new channel has room");
        let answers = Stub::new(pd).tso(ReceiverStream::new(body)).await?.into_inner();
        Ok(Self { questions, answers, generation })
    }
}

fn closed() -> Status {
    Status::unavailable("the stream was closed")
}

impl PdClient {
    /// Stands in the header of each question for timestamps. The coordinator tells this client from TiKV's by it (T26).
    pub const CALLER_ID: &str = "raftyard";

    /// Takes `count` consecutive timestamps, and gives the last one. They are above all timestamps that were given
    /// before this call.
    pub async fn timestamps(&self, count: u32) -> Result<Timestamp, PdError> {
        let ask = |pd, generation| {
            let header = RequestHeader { caller_id: Self::CALLER_ID.to_owned(), ..self.caller.header() };
            self.idle_streams.ask(pd, generation, TsoRequest { header: Some(header), count, ..TsoRequest::default() })
        };
        let answer = checked(CALL, self.caller.call(CALL, ask).await?)?;
        last(&answer, count).ok_or_else(|| {
            let problem =
                format!("{count} timestamps were asked for, {} up to {:?} came", answer.count, answer.timestamp);
            PdError::Answer { call: CALL, problem }
        })
    }
}

/// The last of `count` timestamps, if the answer holds so many consecutive ones.
fn last(answer: &TsoResponse, count: u32) -> Option<Timestamp> {
    let parts = answer.timestamp.as_ref().filter(|parts| answer.count == count && parts.suffix_bits == 0)?;
    let physical_ms = u64::try_from(parts.physical).ok()?;
    let logical = u32::try_from(parts.logical).ok()?;
    let last = Timestamp::from_parts(physical_ms, logical);
    let is_whole = last.physical_ms() == physical_ms && last.logical() == logical;
    (is_whole && last.is_finite() && last.get() >= u64::from(count)).then_some(last)
}

#[cfg(test)]
mod tests {
    use proto::pdpb;

    use super::*;

    #[test]
    fn only_an_answer_with_the_wanted_timestamps_counts() {
        let of_three = |count, physical, logical, suffix_bits| {
            let timestamp = Some(pdpb::Timestamp { physical, logical, suffix_bits });
            last(&TsoResponse { header: None, count, timestamp }, 3)
        };
        assert_eq!(of_three(3, 1000, 7, 0), Some(Timestamp::from_parts(1000, 7)));
        for wrong in
            [(2, 1000, 7, 0), (3, -1, 7, 0), (3, 1000, 1 << 18, 0), (3, 1 << 46, 7, 0), (3, 0, 2, 0), (3, 9, 8, 2)]
        {
            assert_eq!(of_three(wrong.0, wrong.1, wrong.2, wrong.3), None, "{wrong:?}");
        }
        assert_eq!(last(&TsoResponse { count: 3, ..TsoResponse::default() }, 3), None);
    }
}
