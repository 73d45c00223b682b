//! Sends the coordinator's commands (operator steps) to the stores. As in PD, a command travels on the store's region
//! heartbeat stream. So this file tracks which stream belongs to which store.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::CommandSink;
use coordinator::api::convert;
use parking_lot::Mutex;
use placement::RegionCommand;
use proto::pdpb::RegionHeartbeatResponse;
use tokio::sync::mpsc;
use types::StoreId;

/// At most this many commands wait for one store to read them.
pub const COMMANDS_CAPACITY: usize = 1024;

/// Why a command was not sent. It is lost: the coordinator gives a new one once the region reports again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// No stream of the store is open.
    #[error("store {store} has no heartbeat stream: wait for its next region heartbeat")]
    NotConnected {
        /// The store.
        store: StoreId,
    },
    /// The store does not read its commands.
    #[error("store {store} has {COMMANDS_CAPACITY} commands waiting: wait until it reads them")]
    Full {
        /// The store.
        store: StoreId,
    },
}

/// The open heartbeat streams, by store. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct CommandStreams(Arc<Mutex<Open>>);

#[derive(Debug, Default)]
struct Open {
    last_number: u64,
    streams: BTreeMap<StoreId, OpenStream>,
}

#[derive(Clone, Debug)]
struct OpenStream {
    number: u64,
    commands: mpsc::Sender<RegionHeartbeatResponse>,
}

impl CommandStreams {
    /// Sends a command to a store, on its newest stream. Never waits. The header is filled in on the way.
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn send(&self, store: StoreId, command: RegionHeartbeatResponse) -> Result<(), CommandError> {
        let commands = self.0.lock().streams.get(&store).map(|stream| stream.commands.clone());
        let commands = commands.ok_or(CommandError::NotConnected { store })?;
        commands.try_send(command).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CommandError::Full { store },
            mpsc::error::TrySendError::Closed(_) => CommandError::NotConnected { store },
        })
    }

    /// Returns the stores that have an open stream.
    pub fn stores(&self) -> Vec<StoreId> {
        self.0.lock().streams.keys().copied().collect()
    }

    /// Creates the queue of commands for a new stream, which belongs to no store yet.
    pub(super) fn open(&self) -> (Binding, mpsc::Receiver<RegionHeartbeatResponse>) {
        let (commands, receiver) = mpsc::channel(COMMANDS_CAPACITY);
        let mut open = self.0.lock();
        open.last_number += 1;
        let stream = OpenStream { number: open.last_number, commands };
        (Binding { streams: self.clone(), stream, store: None }, receiver)
    }
}

impl CommandSink for CommandStreams {
    /// Sends a command to the store of the region's leader. If that store is not connected or does not read, the
    /// command is lost. The coordinator gives it again at the region's next heartbeat.
    fn command(&self, command: RegionCommand) {
        let store = command.leader.store_id;
        let _ = self.send(store, convert::region_command(command));
    }
}

/// Links a stream to its store. Dropping it removes the stream from the open ones.
#[derive(Debug)]
pub(super) struct Binding {
    streams: CommandStreams,
    stream: OpenStream,
    store: Option<StoreId>,
}

impl Binding {
    /// Records that the stream belongs to `store`, because it has brought a heartbeat of a leader there. An older
    /// stream of that store, whose end was not noticed, gets no more commands.
    pub(super) fn bind(&mut self, store: StoreId) {
        if self.store != Some(store) {
            self.unbind();
            self.store = Some(store);
        }
        let mut open = self.streams.0.lock();
        let is_bound = open.streams.get(&store).is_some_and(|bound| bound.number == self.stream.number);
        if !is_bound {
            open.streams.insert(store, self.stream.clone());
        }
    }

    fn unbind(&mut self) {
        let Some(store) = self.store.take() else { return };
        let mut open = self.streams.0.lock();
        if open.streams.get(&store).is_some_and(|bound| bound.number == self.stream.number) {
            open.streams.remove(&store);
        }
    }
}

impl Drop for Binding {
    fn drop(&mut self) {
        self.unbind();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn command(region_id: u64) -> RegionHeartbeatResponse {
        RegionHeartbeatResponse { region_id, ..Default::default() }
    }

    fn next(commands: &mut mpsc::Receiver<RegionHeartbeatResponse>) -> Option<u64> {
        commands.try_recv().ok().map(|command| command.region_id)
    }

    #[test]
    fn orders_go_to_the_newest_stream_of_their_store() {
        let streams = CommandStreams::default();
        let store = StoreId(1);
        assert_eq!(streams.send(store, command(1)), Err(CommandError::NotConnected { store }));
        let (mut older, mut to_older) = streams.open();
        let (mut newer, mut to_newer) = streams.open();
        older.bind(store);
        newer.bind(store);
        streams.send(store, command(2)).unwrap();
        assert_eq!((next(&mut to_older), next(&mut to_newer)), (None, Some(2)));
        drop(older);
        streams.send(store, command(3)).unwrap();
        assert_eq!(next(&mut to_newer), Some(3), "the older one's end takes nothing from the newer one");
        drop(newer);
        assert_eq!(streams.send(store, command(4)), Err(CommandError::NotConnected { store }));
        assert_eq!(streams.stores(), []);
    }

    #[test]
    fn a_stream_belongs_to_one_store_at_a_time() {
        let streams = CommandStreams::default();
        let (mut binding, _commands) = streams.open();
        binding.bind(StoreId(1));
        binding.bind(StoreId(2));
        assert_eq!(streams.stores(), [StoreId(2)]);
    }

    #[test]
    fn a_store_that_does_not_read_is_given_no_more() {
        let streams = CommandStreams::default();
        let store = StoreId(1);
        let (mut binding, mut commands) = streams.open();
        binding.bind(store);
        let sent = (0..).take_while(|_| streams.send(store, command(7)).is_ok()).count();
        assert_eq!(sent, COMMANDS_CAPACITY);
        assert_eq!(streams.send(store, command(7)), Err(CommandError::Full { store }));
        assert_eq!(next(&mut commands), Some(7));
        assert_eq!(streams.send(store, command(7)), Ok(()));
    }
}
