//! Leases and sleep as readable logs. Each file of `transcripts/` holds commands (`> …`), comments (`# …`), and all
//! that the commands cause. `UPDATE_TRANSCRIPTS=1` writes the files anew.
//!
//! There are three stores and one region. Numbers are stores. Messages take no time, and liveness heartbeats
//! are not shown. "Fortifies" marks an answer with which a member promises to help no other candidate.
//!
//! | command | effect |
//! |---|---|
//! | `start` | store 1 leads, and the region sleeps |
//! | `wait MS` | time passes; `skip MS` shows no messages meanwhile |
//! | `put S VALUE`, `get S`, `get S here` | a client at store S; `here` lets a follower serve |
//! | `transfer S TO`, `split S`, `remove S MEMBER`, `rebuild S` | an order to store S |
//! | `cut S T`, `heal` | the wire between two stores |
//! | `lose S`, `lose none` | the messages of regions to store S get lost, and its liveness heartbeats do not |
//! | `kill S`, `restart S`, `suspend MS` | processes; a suspension moves the clock without ticks |
//! | `damage S` | store S gets a wrong value, and store 1 has the replicas compared |
//! | `refuse S TO TERM` | store TO gets a late refusal of an old pre-vote from store S |
//! | `slow S`, `slow none` | store S applies nothing |
//! | `old S`, `old none` | store S takes no liveness heartbeats, like an earlier release |

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::memory::CrashPoint;
use region::{MessageType, Note, RegionMessage, Role};
use store::{Query, ReadAnswer, ReadRequest};
use types::{ColumnFamily, MemberChange, RegionId, RequestError, Responder, StoreId};

use crate::support::{Cluster, moves};

const KEY: &str = "z";
const CHILD: RegionId = RegionId(7);

struct Story {
    cluster: Cluster,
    region: RegionId,
    lines: Arc<Mutex<Vec<String>>>,
    /// What was said last about each subject.
    said: BTreeMap<(String, &'static str), String>,
    loses: Option<StoreId>,
    shows_messages: bool,
    /// The time since the command began.
    ms: u64,
}

fn describe(message: &RegionMessage) -> String {
    let raft = &message.raft;
    let answer = if raft.reject { "no" } else { "yes" };
    let text = match (&message.note, raft.get_msg_type()) {
        (Some(Note::AskIndex { .. }), _) => "how far must I apply before I read?".to_owned(),
        (Some(Note::Index { index, .. }), _) => format!("up to entry {index}"),
        (Some(Note::WhoAreMembers), _) => "who are the members?".to_owned(),
        (Some(Note::Members(_)), _) => "these are the members".to_owned(),
        (Some(Note::Hash { .. }), _) => "this is the hash of my data".to_owned(),
        (Some(Note::Differs { .. }), _) => "your data differ".to_owned(),
        (Some(note @ (Note::Absorb(_) | Note::Declined { .. } | Note::Ended { .. })), _) => format!("{note:?}"),
        (Some(Note::Gc), _) => "you are no member: go".to_owned(),
        (None, MessageType::MsgAppend) => {
            format!(
                "append {:?}, commit {}",
                raft.entries.iter().map(|entry| entry.index).collect::<Vec<_>>(),
                raft.commit
            )
        }
        (None, MessageType::MsgAppendResponse) if raft.reject => "append refused".to_owned(),
        (None, MessageType::MsgAppendResponse) => format!("appended up to {}", raft.index),
        (None, MessageType::MsgHeartbeat) => format!("heartbeat, commit {}", raft.commit),
        (None, MessageType::MsgHeartbeatResponse) => "heard".to_owned(),
        (None, MessageType::MsgRequestPreVote) => format!("pre-vote for term {}?", raft.term),
        (None, MessageType::MsgRequestPreVoteResponse) => format!("pre-vote: {answer}"),
        (None, MessageType::MsgRequestVote) => format!("vote for term {}?", raft.term),
        (None, MessageType::MsgRequestVoteResponse) => format!("vote: {answer}"),
        (None, MessageType::MsgTimeoutNow) => "TimeoutNow".to_owned(),
        other => format!("{other:?}"),
    };
    let word = if message.fortification.is_some() { ", fortifies" } else { "" };
    format!("{}{} -> {}: {text}{word}", prefix(message.region), message.from.store_id, message.to.store_id)
}

fn prefix(region: RegionId) -> &'static str {
    if region == CHILD { "child: " } else { "" }
}

impl Story {
    fn new() -> Self {
        let cluster = Cluster::with_config(3, 1, moves::config());
        cluster.network.carry_liveness(None);
        let (region, (lines, said)) = (cluster.regions[0].id, Default::default());
        let mut story = Self { cluster, region, lines, said, loses: None, shows_messages: true, ms: 0 };
        story.look();
        story.lines.lock().unwrap().clear();
        story
    }

    fn say(&self, line: &str) {
        let time = if self.ms > 0 { format!("{:>4} ms  ", self.ms) } else { String::new() };
        self.lines.lock().unwrap().push(format!("  {time}{line}"));
    }

    /// Says what has changed about roles, leases and sleep.
    fn look(&mut self) {
        let mut states = Vec::new();
        for node in &self.cluster.nodes {
            let Some(store) = node.stepper.as_ref().map(store::Stepper::handle) else { continue };
            for region in [self.region, CHILD] {
                let role = match store.region(region).map(|view| (view.role, view.term, view.leader)) {
                    Some((Role::Leader, term, _)) => format!("leads in term {term}"),
                    Some((_, _, Some(leader))) => format!("follows {}", leader.store_id),
                    Some(_) => "has no leader".to_owned(),
                    None => "has no peer".to_owned(),
                };
                let lease = if store.lease(region).is_some() { "HOLDS THE LEASE" } else { "HAS NO LEASE" };
                let subject = format!("{}{}", prefix(region), node.id);
                states.extend([((subject.clone(), "role"), role), ((subject, "lease"), lease.to_owned())]);
            }
            let is_awake = node.metrics.as_ref().unwrap().awake_regions.get() > 0;
            states.push(((node.id.to_string(), "sleep"), if is_awake { "is awake" } else { "sleeps" }.to_owned()));
        }
        for (subject, state) in states {
            let is_shown = self.shows_messages || subject.1 != "sleep";
            if self.said.insert(subject.clone(), state.clone()).as_ref() != Some(&state) && is_shown {
                self.say(&format!("{} {state}", subject.0));
            }
        }
    }

    fn settle(&mut self) {
        loop {
            self.cluster.work();
            self.look();
            let mut messages = Vec::from(self.cluster.network.take());
            if messages.is_empty() {
                return;
            }
            messages.sort_by_key(|message| (message.from.store_id, message.to.store_id));
            for message in messages {
                let to = message.to.store_id;
                let store = self.cluster.nodes[to.0 as usize - 1].stepper.as_ref().filter(|_| self.loses != Some(to));
                if self.shows_messages {
                    self.say(&format!("  {}{}", describe(&message), if store.is_none() { " (lost)" } else { "" }));
                }
                store.into_iter().for_each(|store| store.handle().receive(message.clone()));
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        while self.ms < ms {
            self.ms += self.cluster.config.tick.as_millis() as u64;
            self.cluster.begin_tick();
            self.settle();
        }
    }

    fn client<T: 'static>(&self, tell: fn(T) -> String) -> Responder<Result<T, RequestError>> {
        let lines = Arc::clone(&self.lines);
        Responder::new(move |result: Result<T, RequestError>| {
            let text = match result {
                Ok(answer) => tell(answer),
                Err(RequestError::NotLeader { .. }) => "not leader".to_owned(),
                Err(RequestError::EpochNotMatch { .. }) => "the region has another range now".to_owned(),
                Err(other) => other.to_string(),
            };
            lines.lock().unwrap().push(format!("  client: {text}"));
        })
    }

    fn obey(&mut self, command: &str) {
        let words: Vec<&str> = command.split(' ').collect();
        let number = |place: usize| words[place].parse::<u64>().ok();
        let at = |place: usize| number(place).unwrap() as usize - 1;
        let (header, family) = (self.cluster.header(KEY), ColumnFamily::Default);
        (self.ms, self.shows_messages) = (0, words[0] != "skip");
        match words[0] {
            "start" => {
                let before = self.lines.lock().unwrap().len();
                self.cluster.elect_all();
                moves::lead(&mut self.cluster, self.region, 0);
                self.wait(2000);
                self.lines.lock().unwrap().truncate(before);
            }
            "wait" | "skip" => self.wait(number(1).unwrap()),
            "put" => {
                let command = apply::build::batch(vec![apply::build::put(family, KEY, words[2].to_owned())]);
                self.cluster.handle(at(1)).write(header, command, self.client(|_| "written".to_owned()));
            }
            "get" => {
                let query = Query::Get { family, key: KEY.into() };
                let request = ReadRequest { replica_read: words.len() > 2, ..ReadRequest::new(header, query) };
                let tell = |read: ReadAnswer| {
                    format!("reads {}", read.found.into_value().unwrap_or("nothing".into()).escape_ascii())
                };
                self.cluster.handle(at(1)).query(request, self.client(tell));
            }
            "transfer" => {
                let (to, done) = (StoreId(number(2).unwrap()), self.client(|()| "transferred".to_owned()));
                self.cluster.handle(at(1)).transfer_leader(self.region, to, done);
            }
            "split" => drop(moves::ask_split(&self.cluster, at(1), self.cluster.region_of(KEY), &[("m", CHILD.0)])),
            "remove" => {
                let peer = self.cluster.region_of(KEY).peers[at(2)];
                let (change, done) =
                    (MemberChange::remove(peer.id, peer.store_id), self.client(|_| "removed".to_owned()));
                self.cluster.handle(at(1)).change_members(self.region, header.epoch, vec![change], done);
            }
            "rebuild" => self.cluster.handle(at(1)).rebuild(self.region, Responder::new(|_| {})),
            "cut" => self.cluster.cut(at(1), at(2)),
            "damage" => {
                let mut batch = engine::StateBatch::default();
                batch.put(family, KEY, "wrong");
                self.cluster.handle(at(1)).engines().state.write(&batch).unwrap();
                self.cluster.handle(0).check_consistency(self.region);
            }
            "refuse" => {
                let peers = &self.cluster.region_of(KEY).peers;
                let (from, to) = (peers[at(1)], peers[at(2)]);
                let mut raft = RegionMessage::parse_raft(&[]).unwrap();
                raft.set_msg_type(MessageType::MsgRequestPreVoteResponse);
                (raft.from, raft.to, raft.term, raft.reject) = (from.id.0, to.id.0, number(3).unwrap(), true);
                let (note, range, range_changes, is_disk_full, fortification) = Default::default();
                let (region, epoch) = (self.region, header.epoch);
                self.cluster.handle(at(2)).receive(RegionMessage {
                    region,
                    from,
                    to,
                    epoch,
                    raft,
                    note,
                    range,
                    range_changes,
                    is_disk_full,
                    is_disk_spent: false,
                    is_damaged: false,
                    fortification,
                });
            }
            "heal" => self.cluster.heal(),
            "lose" => self.loses = number(1).map(StoreId),
            "kill" => {
                self.cluster.kill(at(1));
                self.cluster.nodes[at(1)].disk.crash_at(CrashPoint::OLDEST);
            }
            "restart" => self.cluster.open(at(1)).unwrap(),
            "suspend" => _ = self.cluster.clock.advance(Duration::from_millis(number(1).unwrap())),
            "slow" => self.cluster.slow = number(1).map(|_| at(1)).into_iter().collect(),
            "old" => self.cluster.network.carry_liveness(number(1).map(StoreId)),
            _ => panic!("there is no command {command:?}"),
        }
        self.settle();
        if self.cluster.leader(self.region).is_some() {
            self.cluster.follow();
        }
    }
}

fn replay(transcript: &str) -> String {
    let mut story = Story::new();
    for line in transcript.lines().filter(|line| !line.starts_with(' ')) {
        story.lines.lock().unwrap().push(line.to_owned());
        line.strip_prefix("> ").into_iter().for_each(|command| story.obey(command));
    }
    assert_eq!(*story.cluster.failures.lock().unwrap(), []);
    story.lines.lock().unwrap().join("\n") + "\n"
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a developer asks for new files by the environment")]
fn transcripts_are_as_reviewed() {
    let files: Vec<_> = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/transcripts")).unwrap().collect();
    assert!(files.len() >= 10, "transcripts are missing");
    for path in files.into_iter().map(|file| file.unwrap().path()) {
        let old = fs::read_to_string(&path).unwrap();
        let new = replay(&old);
        if std::env::var_os("UPDATE_TRANSCRIPTS").is_some() {
            fs::write(&path, new).unwrap();
        } else {
            assert!(
                old == new,
                "{} is now as follows. If this is meant, set UPDATE_TRANSCRIPTS=1.\n{new}",
                path.display()
            );
        }
    }
}
