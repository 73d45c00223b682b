//! Named queues as a layer on an embedded store.
//!
//! A producer *pushes* a message. A consumer *pops* the oldest one, and may wait for it. The message is then hidden for
//! a while, and comes again unless the consumer *acknowledges* it. So each message is delivered at least once.
//!
//! A queue is one row: its name and a zero byte.
//!
//! | column family | key | value |
//! |---|---|---|
//! | `lock` | row | the number of the last message |
//! | `default` | row, number | the message |
//!
//! Hidden messages and waiting consumers are only in the tenure's memory. A pop therefore writes nothing, and after an
//! election the hidden messages come again at once.
//!
//! `cargo run --example queue` runs three members. The test at the end runs the layer under faults.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::executor::block_on;
use raftyard::layer::{
    Access, Bytes, ColumnFamily, Host, Instant, IterRange, KeyRange, Layer, ReadError, RegionDescriptor, RequestError,
    Step, Target, Term, Turn, Waker, Wire, WireError, WriteBatch,
};
use raftyard::{Config, LocalNetwork, Store, StoreId};

/// How long a consumer has for a message.
const HIDDEN_FOR: Duration = Duration::from_secs(3);
/// Most hidden messages of one queue. A pop reads past each of them.
const MAX_HIDDEN: usize = 256;
/// The longest wait of a pop.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// How long a call may take, its wait included.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The layer. All of its state belongs to tenures.
#[derive(Clone, Copy, Debug)]
pub struct Queues;

/// What a client wants of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Appends a message.
    Push(Bytes),
    /// Takes the oldest message that is not hidden, and waits for one up to this time.
    Pop(Duration),
    /// Removes the message with this number. May be repeated.
    Acknowledge(u64),
}

/// A command for a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    row: Bytes,
    command: Command,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The number of the pushed message.
    Pushed(u64),
    /// A message with its number.
    Message(u64, Bytes),
    /// A pop has found no message, or an acknowledgement is done.
    Nothing,
}

/// What a tenure remembers of one queue.
#[derive(Default)]
pub struct Consumers {
    /// Messages that were popped, and when each comes again.
    hidden: BTreeMap<u64, Instant>,
    /// Pops that wait, each with the end of its wait.
    waiting: Vec<(Instant, Waker)>,
}

impl Layer for Queues {
    const NAME: &'static str = "queue";
    type Request = Request;
    type Answer = Answer;
    /// By row.
    type Memory = Mutex<BTreeMap<Bytes, Consumers>>;
    /// When a pop gives up.
    type Progress = Option<Instant>;

    fn row(stored_key: &[u8]) -> Option<&[u8]> {
        stored_key.iter().position(|byte| *byte == 0).map(|end| &stored_key[..=end])
    }

    fn begin(&self, _: &RegionDescriptor, _: Term) -> Self::Memory {
        Mutex::default()
    }

    /// A pop takes the latch too. So no push can come between its look at the queue and its wait.
    fn declare(&self, _: &Self::Memory, request: &Request, _: &mut Self::Progress) -> Access {
        Access::Write { rows: vec![request.row.clone()], blocks_from: None }
    }

    fn evaluate(
        &self,
        memory: &Self::Memory,
        Request { row, command }: &Request,
        gives_up: &mut Self::Progress,
        turn: &Turn<'_>,
    ) -> Result<Step<Answer>, ReadError> {
        let memory = || memory.lock().expect("a panic of a layer stops the store");
        // The row's latch keeps other requests away from this entry, so the lock is not held during reads.
        let mut consumers = memory().remove(row).unwrap_or_default();
        consumers.hidden.retain(|_, until| *until > turn.now());
        consumers.waiting.retain(|(until, _)| *until > turn.now());
        let step = match command {
            Command::Push(message) => push(row, message, turn),
            Command::Pop(wait) => consumers.pop(row, *gives_up.get_or_insert(turn.now() + MAX_WAIT.min(*wait)), turn),
            Command::Acknowledge(number) => {
                consumers.hidden.remove(number);
                let mut batch = WriteBatch::default();
                batch.delete(ColumnFamily::Default, key(row, *number));
                Ok(Step::Write(batch, Some(Answer::Nothing)))
            }
        };
        if matches!(step, Ok(Step::Write(..))) {
            // The woken pops queue for the latch, and so see this write.
            consumers.waiting.drain(..).for_each(|(_, waker)| waker.wake());
        }
        if !consumers.hidden.is_empty() || !consumers.waiting.is_empty() {
            memory().insert(row.clone(), consumers);
        }
        step
    }
}

fn push(row: &Bytes, message: &Bytes, turn: &Turn<'_>) -> Result<Step<Answer>, ReadError> {
    let number = turn.get(ColumnFamily::Lock, row)?.map_or(Ok(0), |last| stored_number(&last))? + 1;
    let mut batch = WriteBatch::default();
    batch.put(ColumnFamily::Lock, row.clone(), number.to_be_bytes().to_vec());
    batch.put(ColumnFamily::Default, key(row, number), message.clone());
    Ok(Step::Write(batch, Some(Answer::Pushed(number))))
}

impl Consumers {
    fn pop(&mut self, row: &Bytes, gives_up: Instant, turn: &Turn<'_>) -> Result<Step<Answer>, ReadError> {
        let messages = KeyRange::new(key(row, 0), key(row, u64::MAX));
        let mut cursor = turn.iter(ColumnFamily::Default, IterRange::new(messages))?;
        cursor.seek_to_first()?;
        while let Some((key, message)) = cursor.entry().filter(|_| self.hidden.len() < MAX_HIDDEN) {
            let number = stored_number(&key[row.len()..])?;
            if let Entry::Vacant(hidden) = self.hidden.entry(number) {
                turn.take_room(message.len())?;
                hidden.insert(turn.now() + HIDDEN_FOR);
                return Ok(Step::Answer(Answer::Message(number, Bytes::copy_from_slice(message))));
            }
            cursor.forward()?;
        }
        if turn.now() >= gives_up {
            return Ok(Step::Answer(Answer::Nothing));
        }
        let until = self.hidden.values().copied().fold(gives_up, Instant::min);
        self.waiting.push((until, turn.waker()));
        Ok(Step::Wait(until))
    }
}

fn key(row: &[u8], number: u64) -> Bytes {
    [row, &number.to_be_bytes()].concat().into()
}

fn stored_number(bytes: &[u8]) -> Result<u64, RequestError> {
    let damaged = |_| RequestError::Invalid { reason: "the queue has a damaged number".to_owned() };
    bytes.try_into().map(u64::from_be_bytes).map_err(damaged)
}

/// Requests and answers travel as a tag, a number, and further bytes.
fn pack(tag: u8, number: u64, rest: &[u8]) -> Vec<u8> {
    [&[tag][..], &number.to_be_bytes(), rest].concat()
}

fn unpack(bytes: &Bytes) -> Result<(u8, u64, Bytes), WireError> {
    let [tag, number @ ..] = *bytes.first_chunk::<9>().ok_or_else(|| WireError("it is too short".to_owned()))?;
    Ok((tag, u64::from_be_bytes(number), bytes.slice(9..)))
}

impl Wire for Request {
    fn encode(&self) -> Bytes {
        let command = match &self.command {
            Command::Push(message) => pack(0, 0, message),
            Command::Pop(wait) => pack(1, MAX_WAIT.min(*wait).as_millis() as u64, &[]),
            Command::Acknowledge(number) => pack(2, *number, &[]),
        };
        [&self.row[..], &command].concat().into()
    }

    fn decode(mut bytes: Bytes) -> Result<Self, WireError> {
        let row_bytes = Queues::row(&bytes).ok_or_else(|| WireError("it names no queue".to_owned()))?.len();
        let row = bytes.split_to(row_bytes);
        let command = match unpack(&bytes)? {
            (0, _, message) => Command::Push(message),
            (1, wait_ms, _) => Command::Pop(Duration::from_millis(wait_ms)),
            (2, number, _) => Command::Acknowledge(number),
            (tag, ..) => return Err(WireError(format!("command {tag} is unknown"))),
        };
        Ok(Self { row, command })
    }
}

impl Wire for Answer {
    fn encode(&self) -> Bytes {
        Bytes::from(match self {
            Self::Pushed(number) => pack(0, *number, &[]),
            Self::Message(number, message) => pack(1, *number, message),
            Self::Nothing => pack(2, 0, &[]),
        })
    }

    fn decode(bytes: Bytes) -> Result<Self, WireError> {
        match unpack(&bytes)? {
            (0, number, _) => Ok(Self::Pushed(number)),
            (1, number, message) => Ok(Self::Message(number, message)),
            (2, ..) => Ok(Self::Nothing),
            (tag, ..) => Err(WireError(format!("answer {tag} is unknown"))),
        }
    }
}

/// Has the leader of a queue carry out a command.
///
/// # Errors
/// `Undetermined` when the command may have taken effect. After each other error it has not.
pub async fn call(host: &Host<Queues>, queue: &str, command: Command) -> Result<Answer, RequestError> {
    if queue.is_empty() || queue.contains('\0') {
        return Err(RequestError::Invalid { reason: "give the queue a name without zero bytes".to_owned() });
    }
    let request = Request { row: format!("{queue}\0").into(), command };
    let target = Target::at(request.row.clone(), host.now() + TIMEOUT);
    let (_, answer) = host.call(target, &|_| Some(request.clone())).await?;
    Ok(answer.expect("a request for one row is never declined"))
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (data, network, members) = (tempfile::tempdir()?, Arc::new(LocalNetwork::new()), [1, 2, 3].map(StoreId));
    let open = |id: StoreId| {
        let config = Config::new(id, data.path().join(id.to_string()), network.clone());
        Store::open(config.members(members).layer(Queues).split_keys(["m\0"]).first_start(true))
    };
    let stores = members.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let (producer, consumer) = (stores[0].host::<Queues>()?, stores[2].host::<Queues>()?);

    let push = async {
        producer.sleep(Duration::from_millis(100)).await;
        call(&producer, "orders", Command::Push("tea".into())).await
    };
    let consume = async {
        loop {
            if let Answer::Message(number, message) = call(&consumer, "orders", Command::Pop(MAX_WAIT)).await? {
                println!("order {number}: {}", message.escape_ascii());
                return call(&consumer, "orders", Command::Acknowledge(number)).await;
            }
        }
    };
    block_on(futures::future::try_join(push, consume))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raftyard::testing::{Cluster, Profile, Scenario};

    use super::*;

    const QUEUES: [&str; 3] = ["apples", "nuts", "pears"];

    /// What producers and consumers have seen, by queue and number.
    #[derive(Default)]
    struct Seen {
        messages: BTreeMap<(&'static str, u64), Bytes>,
        /// Pushed for certain, and not delivered yet.
        undelivered: BTreeSet<(&'static str, u64)>,
        acknowledged: BTreeSet<(&'static str, u64)>,
        is_ending: bool,
    }

    impl Seen {
        /// Returns whether the message is new.
        fn note(&mut self, place: (&'static str, u64), message: Bytes) -> bool {
            let before = self.messages.insert(place, message.clone());
            assert!(before.as_ref().is_none_or(|before| *before == message), "two messages are {place:?}");
            before.is_none()
        }
    }

    async fn produce(host: Host<Queues>, queue: &'static str, seen: Arc<Mutex<Seen>>) {
        while !seen.lock().unwrap().is_ending {
            let message = Bytes::from(host.executor().seed().to_string());
            if let Ok(Answer::Pushed(number)) = call(&host, queue, Command::Push(message.clone())).await {
                let mut seen = seen.lock().unwrap();
                if seen.note((queue, number), message) {
                    seen.undelivered.insert((queue, number));
                }
            }
            host.sleep(Duration::from_millis(300)).await;
        }
    }

    async fn consume(host: Host<Queues>, queue: &'static str, seen: Arc<Mutex<Seen>>) {
        loop {
            let gone = seen.lock().unwrap().acknowledged.clone();
            let Ok(Answer::Message(number, message)) = call(&host, queue, Command::Pop(MAX_WAIT)).await else {
                host.sleep(Duration::from_millis(50)).await;
                continue;
            };
            let place = (queue, number);
            assert!(!gone.contains(&place), "{place:?} came after its acknowledgement");
            seen.lock().unwrap().note(place, message);
            seen.lock().unwrap().undelivered.remove(&place);
            if call(&host, queue, Command::Acknowledge(number)).await.is_ok() {
                seen.lock().unwrap().acknowledged.insert(place);
            }
        }
    }

    fn play(cluster: &mut Cluster<'_, '_>) -> Result<(), String> {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let shared = Arc::clone(&seen);
        cluster.everywhere(move |node| {
            let host = node.store().host::<Queues>().unwrap();
            for queue in QUEUES {
                host.spawn(produce(host.clone(), queue, Arc::clone(&shared)));
                host.spawn(consume(host.clone(), queue, Arc::clone(&shared)));
            }
            async {}
        });
        cluster.let_regions_move();
        cluster.disturb(Profile::Everything, 15_000)?;
        cluster.heal();
        let minutes = Duration::from_secs(120);
        cluster.run_until("messages flow", minutes, || seen.lock().unwrap().acknowledged.len() >= 50)?;
        seen.lock().unwrap().is_ending = true;
        cluster.run_until("every message is delivered", minutes, || seen.lock().unwrap().undelivered.is_empty())
    }

    #[test]
    fn no_message_is_lost_or_comes_after_its_acknowledgement() {
        let seeds = std::env::var("RAFTYARD_QUEUE_SEEDS").map_or(6, |seeds| seeds.parse().unwrap());
        let scenario = Scenario::new(0).layer(|| Queues).split_keys(["m\0"]);
        scenario.run_seeds(0..seeds, play).unwrap_or_else(|failure| panic!("{failure}"));
    }

    #[test]
    fn a_push_ends_a_wait_and_a_message_without_acknowledgement_comes_again() {
        let report = Scenario::new(1).layer(|| Queues).run(|cluster| {
            cluster.on(StoreId(1), |node| async move {
                let (host, tea) = (node.store().host::<Queues>().unwrap(), Answer::Message(1, "tea".into()));
                let pop = || call(&host, "q", Command::Pop(MAX_WAIT));
                assert_eq!(pop().await?, Answer::Nothing);
                let (began, producer) = (host.now(), host.clone());
                host.spawn(async move {
                    producer.sleep(MAX_WAIT / 10).await;
                    call(&producer, "q", Command::Push("tea".into())).await.unwrap();
                });
                assert_eq!(pop().await?, tea);
                assert!(host.now().since(began) < MAX_WAIT / 2, "the pop was not woken");
                assert_eq!([pop().await?, pop().await?], [Answer::Nothing, tea]);
                Ok::<_, RequestError>(())
            })
        });
        report.unwrap();
    }

    #[test]
    fn the_example_runs() {
        main().unwrap();
    }
}
