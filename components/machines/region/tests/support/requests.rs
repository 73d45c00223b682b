//! What clients and operators ask of a region, each with a name under which its answer is noted.

use std::sync::Arc;

use engine::{ApplyState, StateBatch, meta};
use proto::log::{Command, Delete, Operation, Put, WriteBatch, command, operation};
use region::{
    AbsorbRequest, Input, MembersRequest, MergeRequest, Proposal, RangeInput, Read, ReadGrant, Request, SplitRequest,
};
use types::{
    EndedRegion, Freeze, KeyRange, LogIndex, MemberChange, NewRegion, Peer, PeerId, RegionDescriptor, RegionEpoch,
    RegionId, RequestError, RequestHeader, Responder, SplitPlan, Term, WriteResult,
};

use super::cluster::{Answer, Cluster, REGION};
use super::member::keys;

/// The region on the right of the one that the tests are about.
pub const NEIGHBOUR: RegionId = RegionId(9);

impl Cluster {
    /// What a client knows that has asked the member with the newest view of the region.
    pub fn header(&self) -> RequestHeader {
        let members = self.members.values().filter(|member| member.id == REGION);
        let epochs = members.map(|member| member.applier.descriptor.epoch);
        let epoch = epochs.max_by_key(|epoch| (epoch.version, epoch.conf_ver)).unwrap_or_default();
        RequestHeader { region_id: REGION, peer_id: None, term: None, epoch }
    }

    /// What a client knows that has asked this member.
    pub fn header_of(&self, id: u64) -> RequestHeader {
        let region = &self.members[&id].applier.descriptor;
        RequestHeader { region_id: region.id, peer_id: None, term: None, epoch: region.epoch }
    }

    /// The region as a member knows it.
    pub fn region_of(&self, id: u64) -> Arc<RegionDescriptor> {
        self.members[&id].applier.descriptor.clone()
    }

    fn note<T: 'static>(
        &self,
        name: &str,
        answer: impl Fn(T) -> Answer + Send + 'static,
    ) -> Responder<Result<T, RequestError>> {
        let (answers, name) = (self.answers.clone(), name.to_owned());
        Responder::new(move |result: Result<T, RequestError>| {
            answers.lock().unwrap().push((name, result.map_or_else(Answer::Error, answer)));
        })
    }

    /// A client's write of one key, named by that key; `-` before it deletes it.
    pub fn proposal(&self, header: RequestHeader, key: &str) -> Input {
        let name = key.to_owned();
        let deleted = key.strip_prefix('-');
        let key = deleted.unwrap_or(key).to_owned();
        let end = format!("{key}\0");
        let keys = KeyRange::new(key.clone().into_bytes(), end.into_bytes());
        let (column_family, key) = (0, key.into_bytes().into());
        let kind = match deleted {
            Some(_) => operation::Kind::Delete(Delete { column_family, key }),
            None => operation::Kind::Put(Put { column_family, key, value: b"v".to_vec().into() }),
        };
        let operations = vec![Operation { kind: Some(kind) }];
        let command = Command { kind: Some(command::Kind::Write(WriteBatch { operations })) };
        let answers = self.answers.clone();
        let responder = Responder::new(move |result: WriteResult| {
            let answer = result.map_or_else(Answer::Error, |_| Answer::Written);
            answers.lock().unwrap().push((name, answer));
        });
        Input::Request(Request::Write(Box::new(Proposal {
            header,
            command,
            keys,
            deadline: None,
            tenure: None,
            growth: Default::default(),
            responder,
        })))
    }

    /// A client's read, with a name. It sees what the member that grants it holds at that moment.
    pub fn read(&self, header: RequestHeader, name: &str) -> Input {
        let (answers, name, state) = (self.answers.clone(), name.to_owned(), self.read_from.clone());
        let responder = Responder::new(move |granted: Result<ReadGrant, RequestError>| {
            let read = |ReadGrant { range_guard, applied, .. }: ReadGrant| {
                let state = state.lock().unwrap().clone().expect("the granting member says where to read");
                let (range, keys) = (range_guard.descriptor.range.clone(), keys(&*state, &range_guard.descriptor));
                match range_guard.has_ended() {
                    false => Answer::Read { applied: applied.0, range, keys },
                    true => Answer::Error(RequestError::StaleCommand { region: range_guard.descriptor.id }),
                }
            };
            answers.lock().unwrap().push((name, granted.map_or_else(Answer::Error, read)));
        });
        Input::Request(Request::Read(Read { header, responder }))
    }

    /// An operator's leader transfer, with a name.
    pub fn transfer(&self, to: u64, name: &str) -> Input {
        Input::Request(Request::TransferLeader { to: PeerId(to), responder: self.note(name, |()| Answer::Done) })
    }

    /// A scheduler's leader transfer, with a name.
    pub fn transfer_when_caught_up(&self, to: u64, name: &str) -> Input {
        Input::Request(Request::TransferWhenCaughtUp { to: PeerId(to), responder: self.note(name, |()| Answer::Done) })
    }

    /// An operator's split of a region at keys, as this member knows the region. A new region's peers are numbered by
    /// the region and their place: those of region 2 are 21, 22 and so on.
    pub fn split(&self, region: &RegionDescriptor, cuts: &[(&str, u64)], right_derive: bool, name: &str) -> Input {
        let new = |(key, id): &(&str, u64)| NewRegion {
            key: key.as_bytes().to_vec().into(),
            id: RegionId(*id),
            peers: (1..=region.peers.len() as u64).map(|place| PeerId(id * 10 + place)).collect(),
        };
        let plan = SplitPlan { regions: cuts.iter().map(new).collect(), right_derive };
        let responder = self.note(name, |regions: Vec<RegionDescriptor>| {
            Answer::Split(regions.iter().map(|region| region.id.0).collect())
        });
        Input::Request(Request::Split(Box::new(SplitRequest { epoch: region.epoch, plan, responder })))
    }

    /// An order to end a region in its neighbour on the right: region 9, with the members 91, 92 and so on of the same
    /// stores.
    pub fn merge(&self, region: &RegionDescriptor, name: &str) -> Input {
        let peers = region.peers.iter().map(|peer| Peer { id: PeerId(90 + peer.store_id.0), ..*peer }).collect();
        let (range, epoch) = (KeyRange { start: region.range.end.clone(), end: "".into() }, RegionEpoch::INITIAL);
        let target = RegionDescriptor { id: NEIGHBOUR, range, epoch, peers };
        let responder = self.note(name, |_: Freeze| Answer::Done);
        Input::Request(Request::Merge(Box::new(MergeRequest { epoch: region.epoch, target, responder })))
    }

    /// The region has ended in its neighbour.
    pub fn yields(&self) -> Input {
        let freeze = self.members.values().find_map(|member| meta::read_freeze(&*member.state, REGION).unwrap());
        let freeze = freeze.expect("no member has frozen the region");
        let (last, last_term) = (LogIndex(freeze.index.0 - 1), freeze.last_term);
        let ended = EndedRegion { region: REGION, last, last_term, version: 9 };
        Input::Range(RangeInput::Yield { ended, to: NEIGHBOUR, merged: None })
    }

    /// The neighbour is frozen on every store, and asks a member to take its keys over.
    pub fn absorb(&mut self, id: u64) -> Input {
        let region = self.region_of(id);
        let peers = region.peers.iter().map(|peer| Peer { id: PeerId(90 + peer.store_id.0), ..*peer }).collect();
        let range = KeyRange { start: region.range.end.clone(), end: "".into() };
        let source = RegionDescriptor { id: NEIGHBOUR, range, epoch: RegionEpoch { conf_ver: 2, version: 2 }, peers };
        let freeze = Freeze { index: LogIndex(7), last_term: Term(6), target: region.id, target_epoch: region.epoch };
        let apply_state = ApplyState { applied: freeze.index, applied_term: Term(6), ..ApplyState::BORN };
        let mut records = StateBatch::default();
        meta::put_region(&mut records, &meta::RegionState { descriptor: source.clone(), apply_state });
        self.members.values().for_each(|member| member.state.write(&records).unwrap());
        Input::Range(RangeInput::Absorb(Box::new(AbsorbRequest { source, freeze, is_overdue: false })))
    }

    /// An operator's change of members, as this member knows the region.
    pub fn change_members(&self, region: &RegionDescriptor, changes: Vec<MemberChange>, name: &str) -> Input {
        let responder = self.note(name, |_: RegionDescriptor| Answer::Done);
        Input::Request(Request::ChangeMembers(MembersRequest { epoch: region.epoch, changes, responder }))
    }
}
