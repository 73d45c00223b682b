//! A connection of frames as two streams of messages, as gRPC gives them. Snapshots need no more than that; raft's
//! messages go without it, because each step from task to task costs them time.

use futures::StreamExt;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::codegen::BoxStream;

use crate::frames::{Frames, Turn};

/// Messages between the connection and their reader.
const TAKEN_AHEAD: usize = 1;

/// Sends what is said, and gives what comes. The connection ends when all is said.
pub(crate) fn pipe<In>(frames: Frames, said: BoxStream<impl Message + 'static>) -> BoxStream<In>
where
    In: Message + Default + 'static,
{
    let (heard, come) = mpsc::channel(TAKEN_AHEAD);
    tokio::spawn(run(frames, said, heard));
    ReceiverStream::new(come).boxed()
}

async fn run<In: Message + Default + 'static>(
    mut frames: Frames,
    mut said: BoxStream<impl Message + 'static>,
    heard: mpsc::Sender<Result<In, Status>>,
) {
    let mut slot = None;
    let mut is_deaf = false;
    loop {
        tokio::select! {
            // One at a time, so that no more waits here than the other side takes.
            next = said.next(), if !frames.is_sending() => match next {
                Some(Ok(message)) => frames.send(&message),
                Some(Err(status)) => return drop(frames.end(status).await),
                None => return drop(frames.end(Status::ok("")).await),
            },
            reserved = heard.reserve(), if slot.is_none() && !is_deaf => match reserved {
                Ok(free) => slot = Some(free),
                // What was said before is still to arrive.
                Err(_) => is_deaf = true,
            },
            turn = frames.turn(slot.is_some()) => match turn {
                Ok(Turn::Sent) => {}
                Ok(Turn::Over) => return,
                Ok(Turn::Came(message)) => {
                    if let Some(slot) = slot.take() {
                        slot.send(Ok(message));
                    }
                }
                Err(broken) => {
                    // The slot that is held is the only one.
                    drop(slot);
                    // A reader that does not listen any more does not miss it.
                    let _ = heard.send(Err(broken)).await;
                    return;
                }
            },
        }
    }
}
