//! Group commit of *commands*, the calls of stored procedures (N2). The store queues the commands by region, and runs
//! the head of each queue as one *group*, with one raft entry. Each queue has at most one running group. The groups of
//! different regions that start together are a *wave*, and share a TSO request and an fsync.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::join_all;
use layer::Call;
use mvcc::{Answer, MAX_GROUP_COMMANDS, QueuedCommand};
use parking_lot::Mutex;
use proto::txn::{CommandRequest, CommandResponse, GroupRequest};
use types::{Instant, RegionId, RequestError, RequestHeader, StoreId};

use crate::cluster::ClusterSession;
use crate::overtake::Overtake;

/// A group takes no further command once it has this number of bytes.
const GROUP_BYTES: usize = 1 << 20;
/// The bytes that each key range of a command adds to the size of its group. The command may read a thousand pairs of
/// the range, while the group holds its latches.
const RANGE_BYTES: usize = 4 << 10;
/// The most commands that wait in one queue.
const MAX_QUEUED: usize = 16 << 10;
/// The next wave starts when the last one has ended, or after this timeout. So one slow region does not delay the
/// others for long.
const WAVE_TIMEOUT: Duration = Duration::from_millis(5);
/// The longest timeout of a command, and the timeout of a command that names none.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Identifies a queue: the region, and whether the queue is for those keep-alives of key leases that the leader may
/// answer from memory (X13). Their commands have `has_credit` set, and get a queue of their own. Most of them write
/// nothing, so they must not wait behind other commands for a slow disk.
type QueueId = (RegionId, bool);

fn queue_of(queued: &QueuedCommand) -> QueueId {
    (queued.header.region_id, queued.command.has_credit)
}

/// A command with its deadline.
type Waiting = (Box<QueuedCommand>, Instant);

pub(super) struct Groups {
    cluster: ClusterSession,
    store: StoreId,
    state: Mutex<State>,
    overtake: Overtake,
}

#[derive(Default)]
struct State {
    queues: BTreeMap<QueueId, Queue>,
    /// Whether the task `drive`, which starts the waves, is running.
    is_driven: bool,
}

#[derive(Default)]
struct Queue {
    commands: VecDeque<Waiting>,
    /// Whether a group of this queue is running.
    has_group: bool,
}

impl Queue {
    /// Takes the next group, unless one is running. A group has only commands whose headers agree on the region's
    /// version, the peer and the term, because it is sent with one header.
    fn take_group(&mut self) -> Option<(RequestHeader, Vec<Waiting>)> {
        if self.has_group {
            return None;
        }
        let header = self.commands.front()?.0.header;
        // `conf_ver` is not compared. No store checks it, so two callers may differ in it for ever, and their commands
        // should still share a group.
        let checked = |header: &RequestHeader| (header.epoch.version, header.peer_id, header.term);
        let mut bytes = 0;
        let mut count = 0;
        for (queued, _) in self.commands.iter().take(MAX_GROUP_COMMANDS) {
            if checked(&queued.header) != checked(&header) || bytes >= GROUP_BYTES {
                break;
            }
            bytes += mvcc::command_bytes(&queued.command) + RANGE_BYTES * queued.command.ranges.len();
            count += 1;
        }
        self.has_group = true;
        Some((header, self.commands.drain(..count).collect()))
    }
}

impl Groups {
    pub(super) fn new(cluster: ClusterSession, store: StoreId) -> Arc<Self> {
        Arc::new(Self { cluster, store, state: Mutex::default(), overtake: Overtake::default() })
    }

    pub(super) fn add(self: &Arc<Self>, queued: Box<QueuedCommand>) {
        let deadline = self.cluster.host().now() + queued.timeout.unwrap_or(LONGEST_TIMEOUT).min(LONGEST_TIMEOUT);
        let mut refused = None;
        self.change(queue_of(&queued), |queue| {
            if queue.commands.len() < MAX_QUEUED {
                queue.commands.push_back((queued, deadline));
            } else {
                refused = Some(queued.responder);
            }
        });
        if let Some(responder) = refused {
            responder.respond(Err(RequestError::ServerIsBusy { reason: "too many commands wait for the region" }));
        }
    }

    /// Changes a queue, and starts or wakes the task `drive` if the queue then has a group to run.
    fn change(self: &Arc<Self>, id: QueueId, change: impl FnOnce(&mut Queue)) {
        let mut state = self.state.lock();
        let queue = state.queues.entry(id).or_default();
        change(queue);
        if queue.has_group {
            return;
        }
        if queue.commands.is_empty() {
            state.queues.remove(&id);
        } else if state.is_driven {
            drop(state);
            self.overtake.notify();
        } else {
            state.is_driven = true;
            drop(state);
            self.cluster.host().spawn(Arc::clone(self).drive());
        }
    }

    /// Starts one wave after the other, until no queue has a group to run. The groups of a wave start together, so that
    /// they share a TSO request and an fsync.
    async fn drive(self: Arc<Self>) {
        let host = self.cluster.host();
        loop {
            let wave = {
                let mut state = self.state.lock();
                let mut wave: Vec<(RequestHeader, Vec<Waiting>)> = Vec::new();
                for queue in state.queues.values_mut() {
                    wave.extend(queue.take_group());
                }
                state.is_driven = !wave.is_empty();
                wave
            };
            if wave.is_empty() {
                return;
            }
            let ends = wave.into_iter().map(|(header, commands)| {
                let (running, ended) = oneshot::channel::<()>();
                let groups = Arc::clone(&self);
                host.spawn(async move {
                    let id = queue_of(&commands[0].0);
                    groups.serve(header, commands).await;
                    groups.change(id, |queue| {
                        assert!(queue.has_group, "a queue stays marked until its group has ended");
                        queue.has_group = false;
                    });
                    drop(running);
                });
                ended
            });
            let has_next = || self.state.lock().queues.values().any(|queue| !queue.has_group);
            self.overtake.wait(host, host.now() + WAVE_TIMEOUT, join_all(ends), has_next).await;
        }
    }

    /// Runs one group, and answers its commands. If the group fails, each command gets that error, because a group
    /// writes one batch or nothing. If full disks refuse it, it runs again without the commands that add data.
    async fn serve(&self, header: RequestHeader, commands: Vec<Waiting>) {
        let now = self.cluster.host().now();
        let (commands, late): (Vec<_>, Vec<_>) = commands.into_iter().partition(|(_, deadline)| now < *deadline);
        for (queued, _) in late {
            queued.responder.respond(Err(RequestError::ServerIsBusy { reason: "deadline is exceeded" }));
        }
        let Some(deadline) = commands.iter().map(|(_, deadline)| *deadline).max() else { return };
        let (commands, responders): (Vec<_>, Vec<_>) =
            commands.into_iter().map(|(queued, _)| (queued.command, queued.responder)).unzip();
        let call = |is_disk_full| {
            let request = GroupRequest { commands: commands.clone(), is_disk_full }.into();
            Call { header, deadline: Some(deadline), is_background: false, request }
        };
        let mut result = self.cluster.host().send(self.store, call(false), deadline).await;
        if let Err(RequestError::DiskFull { .. }) = result {
            result = self.cluster.host().send(self.store, call(true), deadline).await;
        }
        let responses: Vec<Result<CommandResponse, _>> = match result {
            Ok(Answer::Group(group)) => group.responses.into_iter().map(Ok).collect(),
            Ok(_) => unreachable!("the store's own layer answers in the kind of the request"),
            Err(RequestError::DiskFull { .. }) if commands.len() > 1 => commands.iter().map(send_apart).collect(),
            Err(error) => vec![Err(error); commands.len()],
        };
        for (responder, response) in responders.into_iter().zip(responses) {
            responder.respond(response.map(Answer::Command));
        }
    }
}

/// Answers a command whose group is too large for a full disk, although the command alone may fit. The empty response
/// makes its caller run a transaction. A keep-alive is repeated as a command instead, because only the arrival of a
/// command delays the revoke of its lease (X12).
fn send_apart(command: &CommandRequest) -> Result<CommandResponse, RequestError> {
    if command.is_renewal {
        return Err(RequestError::ServerIsBusy { reason: "a full disk has no room for the group of this keep-alive" });
    }
    Ok(CommandResponse::default())
}

#[cfg(test)]
mod tests {
    use types::{RegionEpoch, Responder};

    use super::*;

    #[test]
    fn only_another_version_of_the_region_ends_a_group() {
        let commands = [(1, 1), (2, 1), (1, 1), (1, 2)].map(|(conf_ver, version)| {
            let header = RequestHeader { epoch: RegionEpoch { conf_ver, version }, ..Default::default() };
            let queued =
                QueuedCommand { header, timeout: None, command: Default::default(), responder: Responder::new(drop) };
            (Box::new(queued), Instant::ORIGIN)
        });
        let mut queue = Queue { commands: commands.into(), has_group: false };
        assert_eq!(queue.take_group().map(|(_, group)| group.len()), Some(3));
        assert!(queue.take_group().is_none());
    }
}
