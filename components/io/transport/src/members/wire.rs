//! What members ask each other, as it travels.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use engine::StoreIdent;
use node::members::agreement::{Digest, Setup};
use node::members::member::Card;
use node::serve::request::{RegionRequest, RegionResponse};
use prost::Message;
use proto::members::answer::Kind as AnswerKind;
use proto::members::question::Kind as QuestionKind;
use proto::members::region_call::Request;
use proto::members::{self as wire, Answer, Question, RegionCall};
use proto::metapb;
use types::{
    ClusterKind, ColumnFamily, CommandOutput, KeyRange, Peer, PeerId, RegionDescriptor, RegionId, RequestError,
    RequestHeader, StoreId, Ttl,
};

/// A question makes no sense, or is of a later release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unknown;

/// What a member tells of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Introduction {
    pub(crate) card: Card,
    /// `None` from an earlier release.
    pub(crate) setup: Option<Setup>,
    /// Where the member is reached.
    pub(crate) address: String,
}

/// What a member is asked.
#[derive(Debug)]
pub(crate) enum MemberCall {
    /// Who are you? Says who asks.
    Meet(Introduction),
    /// For a region that it leads.
    Region(RequestHeader, RegionRequest),
    /// About the cluster, from a member with replicas.
    Cluster(Bytes),
}

type Answered = Result<RegionResponse, RequestError>;

/// "Who are you?"
pub(crate) fn meet(card: &Card, setup: &Setup, address: &str) -> Bytes {
    question(QuestionKind::Meet(encode_card(card, setup, address)))
}

/// A request for a region.
pub(crate) fn region_call(header: &RequestHeader, request: RegionRequest) -> Bytes {
    let request = match request {
        RegionRequest::Write(command) => Request::Write(command),
        RegionRequest::Export(export) => Request::Export(export),
        RegionRequest::Ttl { key } => Request::GetTtl(key),
        RegionRequest::Split { keys } => Request::Split(wire::Keys { keys }),
        RegionRequest::Replace { from, to } => Request::Replace(wire::Replace { from: from.0, to: to.0 }),
        RegionRequest::SwapReserved { expected, value } => {
            Request::SwapReserved(wire::SwapReserved { expected, value })
        }
        RegionRequest::Get { family, key } => Request::Get(wire::Get { column_family: family as u32, key }),
        RegionRequest::GetMany { family, keys } => {
            Request::GetMany(wire::GetMany { column_family: family as u32, keys })
        }
        RegionRequest::Scan { family, range: KeyRange { start, end }, limit, reverse, key_only } => {
            let column_family = family as u32;
            let limit = limit as u64;
            Request::Scan(wire::Scan { column_family, start, end, limit, reverse, key_only })
        }
        RegionRequest::Layer { request, timeout, is_background } => {
            let timeout_us = timeout.and_then(|timeout| timeout.as_micros().try_into().ok());
            Request::Layer(wire::LayerCall { request, timeout_us, is_background })
        }
    };
    question(QuestionKind::Region(RegionCall {
        region_id: header.region_id.0,
        peer_id: header.peer_id.map_or(0, |peer| peer.0),
        epoch: Some(header.epoch.into()),
        request: Some(request),
    }))
}

/// A question about the cluster.
pub(crate) fn cluster_question(body: Bytes) -> Bytes {
    question(QuestionKind::Cluster(body))
}

fn question(kind: QuestionKind) -> Bytes {
    Question { kind: Some(kind) }.encode_to_vec().into()
}

pub(crate) fn decode_question(bytes: Bytes) -> Result<MemberCall, Unknown> {
    let question = Question::decode(bytes).map_err(|_| Unknown)?;
    match question.kind.ok_or(Unknown)? {
        QuestionKind::Meet(card) => Ok(MemberCall::Meet(decode_card(card)?)),
        QuestionKind::Cluster(body) => Ok(MemberCall::Cluster(body)),
        QuestionKind::Region(call) => {
            let header = RequestHeader {
                region_id: call.region_id.into(),
                peer_id: Some(PeerId(call.peer_id)).filter(|peer| peer.0 != 0),
                term: None,
                epoch: call.epoch.ok_or(Unknown)?.into(),
            };
            Ok(MemberCall::Region(header, decode_request(call.request.ok_or(Unknown)?)?))
        }
    }
}

fn decode_request(request: Request) -> Result<RegionRequest, Unknown> {
    let family = |number| ColumnFamily::from_number(number).ok_or(Unknown);
    Ok(match request {
        Request::Write(command) => RegionRequest::Write(command),
        Request::Export(export) => RegionRequest::Export(export),
        Request::GetTtl(key) => RegionRequest::Ttl { key },
        Request::Split(wire::Keys { keys }) => RegionRequest::Split { keys },
        Request::Replace(wire::Replace { from, to }) => RegionRequest::Replace { from: from.into(), to: to.into() },
        Request::SwapReserved(wire::SwapReserved { expected, value }) => {
            RegionRequest::SwapReserved { expected, value }
        }
        Request::Get(wire::Get { column_family, key }) => RegionRequest::Get { family: family(column_family)?, key },
        Request::GetMany(wire::GetMany { column_family, keys }) => {
            RegionRequest::GetMany { family: family(column_family)?, keys }
        }
        Request::Scan(wire::Scan { column_family, start, end, limit, reverse, key_only }) => RegionRequest::Scan {
            family: family(column_family)?,
            range: KeyRange { start, end },
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            reverse,
            key_only,
        },
        Request::Layer(wire::LayerCall { request, timeout_us, is_background }) => {
            RegionRequest::Layer { request, timeout: timeout_us.map(Duration::from_micros), is_background }
        }
    })
}

/// "This is who I am."
pub(crate) fn card_answer(card: &Card, setup: &Setup, address: &str) -> Bytes {
    answer(AnswerKind::Card(encode_card(card, setup, address)))
}

/// How a request for a region ended.
pub(crate) fn region_answer(answered: Answered) -> Bytes {
    answer(match answered {
        Ok(RegionResponse::Written(CommandOutput::Written)) => AnswerKind::Written(wire::Written::default()),
        Ok(RegionResponse::Written(CommandOutput::Compared { swapped, previous })) => {
            AnswerKind::Written(wire::Written { swapped: Some(swapped), previous, failed_guard: None })
        }
        Ok(RegionResponse::Written(CommandOutput::GuardFailed { guard, found })) => {
            AnswerKind::Written(wire::Written { swapped: None, previous: found, failed_guard: Some(guard) })
        }
        Ok(RegionResponse::Split(regions)) => {
            AnswerKind::Split(wire::Regions { regions: regions.iter().map(Into::into).collect() })
        }
        Ok(RegionResponse::Replaced(region)) => AnswerKind::Replaced((&region).into()),
        Ok(RegionResponse::Value(value)) => AnswerKind::Value(wire::Value { value }),
        Ok(RegionResponse::Pairs { pairs, exhausted }) => {
            let pairs = pairs.into_iter().map(|(key, value)| wire::Pair { key, value }).collect();
            AnswerKind::Pairs(wire::Pairs { pairs, exhausted })
        }
        Ok(RegionResponse::Layer(answer)) => AnswerKind::Layer(answer),
        Ok(RegionResponse::Page(page)) => AnswerKind::Page(page),
        Ok(RegionResponse::Ttl(ttl)) => AnswerKind::Ttl(wire::Ttl { left_ms: ttl.in_units(Duration::from_millis(1)) }),
        Err(error) => AnswerKind::Failure(encode_error(error)),
    })
}

/// How a question about the cluster ended.
pub(crate) fn cluster_answer(answered: Result<Bytes, RequestError>) -> Bytes {
    answer(answered.map_or_else(|error| AnswerKind::Failure(encode_error(error)), AnswerKind::Cluster))
}

pub(crate) fn decode_cluster_answer(bytes: Bytes) -> Result<Result<Bytes, RequestError>, Unknown> {
    match Answer::decode(bytes).map_err(|_| Unknown)?.kind {
        Some(AnswerKind::Cluster(body)) => Ok(Ok(body)),
        Some(AnswerKind::Failure(failure)) => decode_error(failure).map(Err),
        _ => Err(Unknown),
    }
}

/// "You cannot join", in place of a card.
pub(crate) fn turned_away(reason: String) -> Bytes {
    answer(AnswerKind::TurnedAway(reason))
}

pub(crate) fn decode_turned_away(bytes: Bytes) -> Option<String> {
    match Answer::decode(bytes).ok()?.kind? {
        AnswerKind::TurnedAway(reason) => Some(reason),
        _ => None,
    }
}

fn answer(kind: AnswerKind) -> Bytes {
    Answer { kind: Some(kind) }.encode_to_vec().into()
}

pub(crate) fn decode_card_answer(bytes: Bytes) -> Result<Introduction, Unknown> {
    match Answer::decode(bytes).map_err(|_| Unknown)?.kind {
        Some(AnswerKind::Card(card)) => decode_card(card),
        _ => Err(Unknown),
    }
}

pub(crate) fn decode_region_answer(bytes: Bytes) -> Result<Answered, Unknown> {
    let region = |region: metapb::Region| RegionDescriptor::try_from(region).map_err(|_| Unknown);
    Ok(Ok(match Answer::decode(bytes).map_err(|_| Unknown)?.kind.ok_or(Unknown)? {
        AnswerKind::Written(wire::Written { failed_guard: Some(guard), previous: found, .. }) => {
            RegionResponse::Written(CommandOutput::GuardFailed { guard, found })
        }
        AnswerKind::Written(wire::Written { swapped: None, .. }) => RegionResponse::Written(CommandOutput::Written),
        AnswerKind::Written(wire::Written { swapped: Some(swapped), previous, .. }) => {
            RegionResponse::Written(CommandOutput::Compared { swapped, previous })
        }
        AnswerKind::Split(wire::Regions { regions }) => {
            RegionResponse::Split(regions.into_iter().map(region).collect::<Result<_, _>>()?)
        }
        AnswerKind::Replaced(replaced) => RegionResponse::Replaced(region(replaced)?),
        AnswerKind::Value(wire::Value { value }) => RegionResponse::Value(value),
        AnswerKind::Pairs(wire::Pairs { pairs, exhausted }) => {
            let pairs = pairs.into_iter().map(|wire::Pair { key, value }| (key, value)).collect();
            RegionResponse::Pairs { pairs, exhausted }
        }
        AnswerKind::Layer(answer) => RegionResponse::Layer(answer),
        AnswerKind::Page(page) => RegionResponse::Page(page),
        AnswerKind::Ttl(wire::Ttl { left_ms }) => RegionResponse::Ttl(Ttl::from_number(left_ms, Duration::from_millis)),
        AnswerKind::Failure(failure) => return Ok(Err(decode_error(failure)?)),
        AnswerKind::Card(_) | AnswerKind::Cluster(_) | AnswerKind::TurnedAway(_) => return Err(Unknown),
    }))
}

fn encode_card(card: &Card, setup: &Setup, address: &str) -> wire::Card {
    let ids = |stores: &std::collections::BTreeSet<StoreId>| stores.iter().map(|store| store.0).collect();
    wire::Card {
        cluster_id: card.ident.cluster.0,
        store_id: card.ident.store.0,
        instance: card.ident.instance.0,
        address: address.to_owned(),
        hosts: ids(&card.hosts),
        named: ids(&card.named),
        met: card.met.iter().map(|(store, disk)| wire::Disk { store_id: store.0, instance: disk.0 }).collect(),
        has_begun: card.has_begun,
        joins: card.joins,
        layer: if card.ident.kind == ClusterKind::Raw { String::new() } else { card.ident.kind.to_string() },
        setup: Some(wire::Setup {
            members: ids(&setup.members),
            ends: setup
                .ends
                .iter()
                .map(|(region, key)| wire::RegionEnd { region_id: region.0, key: key.clone() })
                .collect(),
            split_keys: setup.split_keys.map(|Digest { count, hash }| wire::Digest { count, hash }),
            groups: setup.groups,
            election_timeout_us: setup.election_timeout.and_then(|timeout| timeout.as_micros().try_into().ok()),
        }),
    }
}

fn decode_card(card: wire::Card) -> Result<Introduction, Unknown> {
    let kind =
        if card.layer.is_empty() { ClusterKind::Raw } else { ClusterKind::from_name(&card.layer).ok_or(Unknown)? };
    let ids = |stores: Vec<u64>| stores.into_iter().map(StoreId).collect();
    let ident = StoreIdent {
        cluster: card.cluster_id.into(),
        store: card.store_id.into(),
        instance: card.instance.into(),
        kind,
    };
    let met: BTreeMap<_, _> = card.met.iter().map(|disk| (disk.store_id.into(), disk.instance.into())).collect();
    let hosts = ids(card.hosts);
    let named = ids(card.named);
    let setup = card.setup.map(|setup| Setup {
        members: ids(setup.members),
        ends: setup.ends.into_iter().map(|end| (end.region_id.into(), end.key)).collect(),
        split_keys: setup.split_keys.map(|wire::Digest { count, hash }| Digest { count, hash }),
        groups: setup.groups,
        election_timeout: setup.election_timeout_us.map(Duration::from_micros),
    });
    let (has_begun, joins) = (card.has_begun, card.joins);
    Ok(Introduction { card: Card { ident, hosts, named, met, has_begun, joins }, setup, address: card.address })
}

fn encode_error(error: RequestError) -> wire::Failure {
    let of = |kind, region: RegionId| wire::Failure { kind, region_id: region.0, ..Default::default() };
    let pair = |kind, requested, actual| wire::Failure { kind, requested, actual, ..Default::default() };
    let told = |kind, reason: String| wire::Failure { kind, reason, ..Default::default() };
    match error {
        RequestError::StoreNotMatch { requested, actual } => pair(1, requested.0, actual.0),
        RequestError::RegionNotFound { region } => of(2, region),
        RequestError::NotLeader { region, leader } => wire::Failure { leader: leader.map(Into::into), ..of(3, region) },
        RequestError::MismatchPeerId { requested, actual } => pair(4, requested.0, actual.0),
        RequestError::StaleCommand { region } => of(5, region),
        RequestError::EpochNotMatch { region, current } => {
            wire::Failure { regions: current.iter().map(Into::into).collect(), ..of(6, region) }
        }
        RequestError::KeyNotInRegion { key, region, range } => {
            wire::Failure { key, start: range.start, end: range.end, ..of(7, region) }
        }
        RequestError::EntryTooLarge { region, size, limit } => {
            wire::Failure { requested: size, actual: limit, ..of(8, region) }
        }
        RequestError::ServerIsBusy { reason } => told(9, reason.to_owned()),
        RequestError::DiskFull { region, stores } => {
            wire::Failure { stores: stores.iter().map(|store| store.0).collect(), ..of(10, region) }
        }
        RequestError::ChangeRefused { region, reason } => wire::Failure { reason, ..of(11, region) },
        RequestError::Invalid { reason } => told(12, reason),
        RequestError::Undetermined { reason } => told(13, reason.to_owned()),
    }
}

fn decode_error(failure: wire::Failure) -> Result<RequestError, Unknown> {
    let region = RegionId(failure.region_id);
    Ok(match failure.kind {
        1 => RequestError::StoreNotMatch { requested: failure.requested.into(), actual: failure.actual.into() },
        2 => RequestError::RegionNotFound { region },
        3 => {
            let leader = failure.leader.map(Peer::try_from).transpose().map_err(|_| Unknown)?;
            RequestError::NotLeader { region, leader }
        }
        4 => RequestError::MismatchPeerId { requested: failure.requested.into(), actual: failure.actual.into() },
        5 => RequestError::StaleCommand { region },
        6 => {
            let current = failure.regions.into_iter().map(RegionDescriptor::try_from);
            RequestError::EpochNotMatch { region, current: current.collect::<Result<_, _>>().map_err(|_| Unknown)? }
        }
        7 => {
            let range = KeyRange { start: failure.start, end: failure.end };
            RequestError::KeyNotInRegion { key: failure.key, region, range }
        }
        8 => RequestError::EntryTooLarge { region, size: failure.requested, limit: failure.actual },
        // The words of these two are the store's own, whose log has them.
        9 => RequestError::ServerIsBusy { reason: "the leader's store is busy" },
        10 => RequestError::DiskFull { region, stores: failure.stores.into_iter().map(StoreId).collect() },
        11 => RequestError::ChangeRefused { region, reason: failure.reason },
        12 => RequestError::Invalid { reason: failure.reason },
        13 => RequestError::Undetermined { reason: "the leader's store does not know how it ended" },
        _ => return Err(Unknown),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use types::{ClusterId, RegionEpoch};

    use super::*;

    fn region() -> RegionDescriptor {
        RegionDescriptor {
            id: 7.into(),
            range: KeyRange::new("a", "b"),
            epoch: RegionEpoch { conf_ver: 2, version: 3 },
            peers: vec![Peer::voter(8.into(), 1.into())],
        }
    }

    #[test]
    fn requests_survive_the_way() {
        let header = RequestHeader {
            region_id: 7.into(),
            peer_id: Some(8.into()),
            term: None,
            epoch: RegionEpoch { conf_ver: 2, version: 3 },
        };
        let key = Bytes::from("key");
        let family = ColumnFamily::Write;
        let range = KeyRange::new("a", "");
        for request in [
            RegionRequest::Write(proto::log::Command::default()),
            RegionRequest::Split { keys: vec![key.clone(), Bytes::new()] },
            RegionRequest::Replace { from: 1.into(), to: 4.into() },
            RegionRequest::SwapReserved { expected: None, value: key.clone() },
            RegionRequest::SwapReserved { expected: Some(Bytes::new()), value: key.clone() },
            RegionRequest::Layer { request: key.clone(), timeout: Some(Duration::from_micros(7)), is_background: true },
            RegionRequest::GetMany { family, keys: vec![key.clone(), Bytes::new()] },
            RegionRequest::Get { family, key },
            RegionRequest::Scan { family, range, limit: usize::MAX, reverse: true, key_only: false },
        ] {
            let asked = decode_question(region_call(&header, request.clone()));
            let Ok(MemberCall::Region(found, decoded)) = asked else { panic!("{request:?} became {asked:?}") };
            assert_eq!((found, format!("{decoded:?}")), (header, format!("{request:?}")));
        }
    }

    #[test]
    fn answers_survive_the_way() {
        let id = RegionId(7);
        let key = Bytes::from("key");
        let leader = Some(region().peers[0]);
        let compared = |previous| CommandOutput::Compared { swapped: false, previous };
        for answer in [
            Ok(RegionResponse::Written(CommandOutput::Written)),
            Ok(RegionResponse::Written(compared(None))),
            Ok(RegionResponse::Written(CommandOutput::GuardFailed { guard: 0, found: Some(Bytes::new()) })),
            Ok(RegionResponse::Written(compared(Some(Bytes::new())))),
            Ok(RegionResponse::Split(vec![region(), region()])),
            Ok(RegionResponse::Replaced(region())),
            Ok(RegionResponse::Layer(Bytes::new())),
            Ok(RegionResponse::Value(None)),
            Ok(RegionResponse::Value(Some(Bytes::new()))),
            Ok(RegionResponse::Pairs { pairs: vec![(key.clone(), Bytes::new())], exhausted: true }),
            Err(RequestError::StoreNotMatch { requested: 1.into(), actual: 2.into() }),
            Err(RequestError::RegionNotFound { region: id }),
            Err(RequestError::NotLeader { region: id, leader }),
            Err(RequestError::NotLeader { region: id, leader: None }),
            Err(RequestError::MismatchPeerId { requested: 1.into(), actual: 2.into() }),
            Err(RequestError::StaleCommand { region: id }),
            Err(RequestError::EpochNotMatch { region: id, current: vec![region()] }),
            Err(RequestError::KeyNotInRegion { key, region: id, range: KeyRange::new("x", "") }),
            Err(RequestError::EntryTooLarge { region: id, size: 9, limit: 8 }),
            Err(RequestError::ServerIsBusy { reason: "the leader's store is busy" }),
            Err(RequestError::DiskFull { region: id, stores: vec![1.into(), 2.into()] }),
            Err(RequestError::ChangeRefused { region: id, reason: "why".to_owned() }),
            Err(RequestError::Invalid { reason: "why".to_owned() }),
            Err(RequestError::Undetermined { reason: "the leader's store does not know how it ended" }),
        ] {
            assert_eq!(decode_region_answer(region_answer(answer.clone())), Ok(answer));
        }
    }

    #[test]
    fn cards_survive_the_way() {
        let card = Card {
            ident: StoreIdent {
                cluster: ClusterId(1),
                store: 2.into(),
                instance: u64::MAX.into(),
                kind: ClusterKind::TXN,
            },
            hosts: [1, 2].map(StoreId).into(),
            named: [3].map(StoreId).into(),
            met: [(StoreId(1), 5.into())].into(),
            has_begun: true,
            joins: true,
        };
        let setup = Setup {
            members: [1, 2].map(StoreId).into(),
            ends: [(RegionId(1000), "m".into()), (RegionId(1003), Bytes::new())].into(),
            split_keys: Some(Digest { count: 1, hash: u64::MAX }),
            groups: 7,
            election_timeout: Some(Duration::from_millis(500)),
        };
        let told = Introduction { card: card.clone(), setup: Some(setup.clone()), address: "a:1".to_owned() };
        assert_eq!(decode_card_answer(card_answer(&card, &setup, "a:1")), Ok(told.clone()));
        assert!(matches!(decode_question(meet(&card, &setup, "a:1")), Ok(MemberCall::Meet(found)) if found == told));
        let of_earlier_release = wire::Card { setup: None, ..encode_card(&card, &setup, "a:1") };
        assert_eq!(decode_card(of_earlier_release), Ok(Introduction { setup: None, ..told }));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 5000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let bytes = Bytes::from(bytes);
            let _ = decode_question(bytes.clone());
            let _ = decode_region_answer(bytes.clone());
            let _ = decode_card_answer(bytes);
        }
    }
}
