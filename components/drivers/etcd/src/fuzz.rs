//! A fuzz test of the *stored procedures*: functions that a region's leader runs as whole transactions. A *command* is
//! a call of one, and the leader commits several commands as a *group*. Commands run inside the store, where a panic
//! stops the whole store (T6). So no command may panic, or make its group fail, whatever its input is.

use bytes::Bytes;
use futures::channel::oneshot;
use futures::{FutureExt, StreamExt};
use layer::Sandbox;
use mvcc::{Answer, LayerTask, Mvcc, key};
use observe::{Registry, TxnMetrics};
use prost::Message;
use proto::etcdserverpb::compare::TargetUnion;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use proto::kvrpcpb::Mutation;
use proto::txn::command_response::Outcome;
use proto::txn::leased_keys::Key;
use proto::txn::{CommandRequest, GroupRequest, LeasedKeys, Tickets};
use types::seed::Rng;
use types::{KeyRange, RegionDescriptor, RegionEpoch, RegionId, Responder, SafePoints, StoreId, Timestamp};

use crate::{COMPACT, LEASES, TXN, TXN_APART, stored_key};

struct Fuzzer(Rng);

impl Fuzzer {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.0.below(choices.len() as u64) as usize].clone()
    }

    fn number(&mut self) -> i64 {
        if self.0.one_in(3) { self.pick(&[1, 1, 2, 2, 3, -1, 5000, i64::MAX, i64::MIN]) } else { 0 }
    }

    fn key(&mut self) -> Bytes {
        if self.0.one_in(50) {
            return vec![b'b'; self.pick(&[0, 2000, 8000, 8001, 9000])].into();
        }
        self.pick(&[&b"a"[..], b"a\0", b"b", b"c", b"\0", b"\xff"]).into()
    }

    fn end(&mut self) -> Bytes {
        if self.0.one_in(2) { self.key() } else { Bytes::new() }
    }

    fn several<T>(&mut self, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.0.below(3)).map(|_| make(self)).collect()
    }

    fn txn(&mut self) -> TxnRequest {
        let compare = self.several(|fuzzer| Compare {
            result: fuzzer.number() as i32,
            target: fuzzer.0.below(6) as i32,
            key: fuzzer.key(),
            range_end: fuzzer.end(),
            target_union: Some(TargetUnion::Version(fuzzer.number())),
        });
        TxnRequest { compare, success: self.several(Self::operation), failure: self.several(Self::operation) }
    }

    fn operation(&mut self) -> RequestOp {
        let key = self.key();
        let flag = self.0.one_in(2);
        let request = match self.0.below(8) {
            0 => Request::RequestTxn(self.txn()),
            1 => Request::RequestDeleteRange(DeleteRangeRequest { key, range_end: self.end(), prev_kv: flag }),
            2 | 3 => Request::RequestRange(RangeRequest {
                key,
                range_end: self.end(),
                limit: self.number(),
                revision: self.number(),
                sort_order: self.number() as i32,
                sort_target: self.number() as i32,
                keys_only: flag,
                count_only: self.0.one_in(4),
                min_mod_revision: self.number(),
                ..Default::default()
            }),
            _ => Request::RequestPut(PutRequest {
                key,
                value: self.end(),
                lease: self.number(),
                prev_kv: flag,
                ignore_value: self.0.one_in(9),
                ignore_lease: self.0.one_in(9),
            }),
        };
        RequestOp { request: Some(request) }
    }

    fn command(&mut self, start_ts: u64) -> CommandRequest {
        // The numbers of the procedures: 1 grants a lease, 2 and 5 keep it alive, 3 revokes it, 4 and 7 run a Txn, 6 is
        // Compact, and 8 lists keys under their leases. A command with 0 carries plain mutations.
        let procedure = self.pick(&[0, 1, 1, 2, 3, 4, 4, 4, 4, 4, 4, 4, 5, 5, 6, 7, 7, 8, 8]);
        let argument = match procedure {
            1 => [self.number(), self.number() | 1024].map(i64::to_be_bytes).concat(),
            4 | 7 => self.txn().encode_to_vec(),
            8 => {
                let key = |fuzzer: &mut Self| Key { key: stored_key(&fuzzer.key()), lease: fuzzer.number() as u64 };
                LeasedKeys { keys: self.several(key) }.encode_to_vec()
            }
            _ => self.number().to_be_bytes().to_vec(),
        };
        let range = |start_key, end_key| vec![proto::kvrpcpb::KeyRange { start_key, end_key }];
        let mut command = CommandRequest {
            procedure,
            argument: argument.into(),
            lease_prefix: LEASES,
            start_ts,
            keys: Vec::new(),
            ranges: range("etcd/".into(), "etcd0".into()),
            is_renewal: self.0.one_in(4),
            adds_no_data: self.0.one_in(4),
            has_credit: self.0.one_in(4),
            mutations: Vec::new(),
            tickets: self.0.one_in(8).then(|| Tickets { leases: vec![1], commit_ts: self.pick(&[0, start_ts]) }),
        };
        match self.0.below(24) {
            0 => command.keys = self.several(Self::key),
            1 => command.ranges = range(self.key(), self.end()),
            2 => command.lease_prefix = self.end(),
            3 => command.lease_prefix = "etcd/k/".into(),
            4 => command.start_ts = self.pick(&[0, u64::MAX]),
            8.. if procedure == 0 => {
                command.keys = self.several(Self::key);
                command.mutations = self.several(|fuzzer| Mutation {
                    op: fuzzer.0.below(6) as i32,
                    key: fuzzer.key(),
                    value: fuzzer.end(),
                    ..Default::default()
                });
            }
            8.. if procedure == 5 => {
                command.keys = vec![[&LEASES[..], b"r/", &command.argument].concat().into()];
                (command.is_renewal, command.has_credit) = (true, true);
            }
            5..8 => {
                let damage = |byte: &u8| if self.0.one_in(10) { self.0.next_u64() as u8 } else { *byte };
                command.argument = command.argument.iter().map(damage).collect();
            }
            _ => {}
        }
        command
    }
}

#[test]
fn no_command_stops_a_store_or_fails_its_group() {
    let mut writes = [0; 9];
    let mut with_slack = 0;
    for seed in 0..20 {
        let mut fuzzer = Fuzzer(Rng::new(seed));
        let (mvcc, mut tasks) = Mvcc::new(TxnMetrics::new(&Registry::new(), StoreId(1)));
        mvcc.set_procedures(txn::procedures(&[TXN, TXN_APART, COMPACT]));
        let range: KeyRange = key::encode_range(b"b", b"f");
        let region = RegionDescriptor { id: RegionId(1), range, epoch: RegionEpoch::default(), peers: Vec::new() };
        let mut sandbox = Sandbox::new(mvcc, region);
        sandbox.set_max_entry_bytes(fuzzer.pick(&[1 << 10, 1 << 20]));
        for round in 0..50 {
            let now = Timestamp::from_parts(1_700_000_000_000 + round, 0);
            let commands: Vec<_> = (1..fuzzer.0.below(20)).map(|place| fuzzer.command(now.0 + place)).collect();
            let group = GroupRequest { commands: commands.clone(), is_disk_full: fuzzer.0.one_in(9) };
            let (sender, mut answer) = oneshot::channel();
            sandbox.call(group.into(), false, Responder::new(|answer| drop(sender.send(answer))));
            while let Some(task) = tasks.next().now_or_never().flatten() {
                match task {
                    LayerTask::Sync(responder) => responder.respond(Some((now, SafePoints::default()))),
                    LayerTask::Timestamps { responder, .. } => responder.respond(Some(Timestamp(now.0 + 100))),
                    other => panic!("seed {seed}: {other:?}"),
                }
                sandbox.pass(std::time::Duration::ZERO);
            }
            let answer = answer.try_recv().unwrap();
            let Some(Ok(Answer::Group(group))) = answer else { panic!("seed {seed}: {answer:?}") };
            assert_eq!(group.responses.len(), commands.len());
            for (command, response) in commands.iter().zip(group.responses) {
                let Some(Outcome::Done(done)) = response.outcome else { continue };
                writes[command.procedure as usize] += usize::from(done.has_written);
                with_slack += usize::from(done.commit_ts < now.0);
            }
        }
    }
    assert!(writes.iter().all(|count| *count > 5) && with_slack > 5, "{writes:?}, {with_slack}");
}
