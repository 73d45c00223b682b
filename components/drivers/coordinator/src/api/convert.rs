//! Between pdpb's messages and the coordinator's types, for each transport that carries these messages.

use bytes::Bytes;
use metadata::contract::store_info::instance;
use metadata::{Barrier, CoordinatorError, StoreAnswer, StoreDescription, StoreView};
use placement::{
    CommandKind, DownPeer, Flow, Rates, RegionCommand, RegionInfo, RegionLoad, RegionReport, Sample, SplitPolicy,
};
use proto::convert::ConvertError;
use proto::{eraftpb, metapb, pdpb};
use types::{
    ClusterKind, KeyRange, MemberChange, MemberChangeKind, Peer, PeerRole, RegionDescriptor, StoreState, Timestamp,
};

/// Copies what outlives the request: a field of a message keeps the whole message's buffer.
pub fn detached(field: &Bytes) -> Bytes {
    Bytes::copy_from_slice(field)
}

/// A timestamp as clients get it.
pub fn timestamp(timestamp: Timestamp) -> pdpb::Timestamp {
    let physical =
        i64::try_from(timestamp.physical_ms()).expect("the coordinator keeps timestamps positive when signed");
    pdpb::Timestamp { physical, logical: timestamp.logical().into(), suffix_bits: 0 }
}

/// The kind in a field of a store's message.
///
/// # Errors
/// `Invalid` when the text names no kind.
pub fn kind(field: &str) -> Result<ClusterKind, CoordinatorError> {
    let reason = || "the kind of a cluster must be raw, txn or open".to_owned();
    ClusterKind::from_field(field).ok_or_else(|| CoordinatorError::Invalid { reason: reason() })
}

/// What a store says of itself when it registers.
pub fn store_description(store: metapb::Store) -> StoreDescription {
    StoreDescription {
        has_joined: store.instance != 0 && store.node_state() == metapb::NodeState::Serving,
        id: store.id.into(),
        address: store.address,
        peer_address: store.peer_address,
        status_address: store.status_address,
        version: store.version,
        git_hash: store.git_hash,
        deploy_path: store.deploy_path,
        start_timestamp: store.start_timestamp,
        labels: store.labels.into_iter().map(|label| (label.key, label.value)).collect(),
        instance: instance(store.instance),
        level: store.level,
    }
}

/// A store as clients get it.
pub fn store(view: &StoreView<'_>) -> metapb::Store {
    let description = &view.record.description;
    let label = |(key, value): (&String, &String)| metapb::StoreLabel { key: key.clone(), value: value.clone() };
    metapb::Store {
        id: description.id.0,
        address: description.address.clone(),
        state: store_state(view.record.state).into(),
        labels: description.labels.iter().map(label).collect(),
        version: description.version.clone(),
        peer_address: description.peer_address.clone(),
        status_address: description.status_address.clone(),
        git_hash: description.git_hash.clone(),
        start_timestamp: description.start_timestamp,
        deploy_path: description.deploy_path.clone(),
        // In nanoseconds, alone among the times of this protocol.
        last_heartbeat: i64::try_from(view.last_heartbeat_unix_ms.saturating_mul(1_000_000)).unwrap_or(i64::MAX),
        physically_destroyed: false,
        node_state: node_state(view.record.state).into(),
        kind: String::new(),
        instance: 0,
        level: 0,
    }
}

fn store_state(state: StoreState) -> metapb::StoreState {
    match state {
        StoreState::Up => metapb::StoreState::Up,
        StoreState::Offline => metapb::StoreState::Offline,
        StoreState::Tombstone => metapb::StoreState::Tombstone,
    }
}

/// The answer to a store's heartbeat.
pub fn store_answer(commands: StoreAnswer) -> pdpb::StoreHeartbeatResponse {
    pdpb::StoreHeartbeatResponse {
        cluster_version: commands.cluster_version,
        state: node_state(commands.state).into(),
        bounds: Some(commands.bounds.into()),
        level: commands.level,
        reached_level: commands.reached_level,
        repair: Some(commands.repair).filter(|repair| *repair != Default::default()),
        ..Default::default()
    }
}

fn node_state(state: StoreState) -> metapb::NodeState {
    match state {
        StoreState::Up => metapb::NodeState::Serving,
        StoreState::Offline => metapb::NodeState::Removing,
        StoreState::Tombstone => metapb::NodeState::Removed,
    }
}

/// The figures of a store's heartbeat that the coordinator keeps. The others include lists of any length.
pub fn store_stats(stats: &pdpb::StoreStats) -> pdpb::StoreStats {
    pdpb::StoreStats {
        instance: stats.instance,
        silent_stores: stats.silent_stores.clone(),
        since_restart_ms: stats.since_restart_ms,
        program_level: stats.program_level,
        data_level: stats.data_level,
        soundness: stats.soundness.clone(),
        snapshots: stats.snapshots.clone(),
        ..store_stats_message(stats)
    }
}

/// The figures of a store's heartbeat that clients get.
pub fn store_stats_message(stats: &pdpb::StoreStats) -> pdpb::StoreStats {
    pdpb::StoreStats {
        store_id: stats.store_id,
        capacity: stats.capacity,
        available: stats.available,
        used_size: stats.used_size,
        region_count: stats.region_count,
        sending_snap_count: stats.sending_snap_count,
        receiving_snap_count: stats.receiving_snap_count,
        applying_snap_count: stats.applying_snap_count,
        start_time: stats.start_time,
        is_busy: stats.is_busy,
        is_stopping: stats.is_stopping,
        is_slow: stats.is_slow,
        bytes_written: stats.bytes_written,
        keys_written: stats.keys_written,
        bytes_read: stats.bytes_read,
        keys_read: stats.keys_read,
        slow_score: stats.slow_score,
        interval: Some(stats.interval.unwrap_or_default()),
        known_bounds: stats.known_bounds,
        merges: stats.merges,
        ..Default::default()
    }
}

/// What a region's leader reports. Its keys are copied: the routing table keeps them for long, and a field of a message
/// keeps the whole message's buffer.
///
/// # Errors
/// When a part of the message is missing or invalid.
pub fn region_report(message: pdpb::RegionHeartbeatRequest) -> Result<RegionReport, ConvertError> {
    const MESSAGE: &str = "RegionHeartbeatRequest";
    let (load, sample) = traffic(&message).unzip();
    let region = message.region.ok_or(ConvertError::Missing { message: MESSAGE, field: "region" })?;
    let leader = message.leader.ok_or(ConvertError::Missing { message: MESSAGE, field: "leader" })?;
    let mut descriptor = RegionDescriptor::try_from(region)?;
    descriptor.range = KeyRange { start: detached(&descriptor.range.start), end: detached(&descriptor.range.end) };
    Ok(RegionReport {
        descriptor: descriptor.into(),
        leader: leader.try_into()?,
        term: message.term.into(),
        down_peers: message.down_peers.into_iter().map(down_peer).collect::<Result<_, _>>()?,
        pending_peers: message.pending_peers.into_iter().map(Peer::try_from).collect::<Result<_, _>>()?,
        approximate_bytes: message.approximate_size,
        approximate_keys: message.approximate_keys,
        flow: Flow {
            bytes_written: message.bytes_written,
            keys_written: message.keys_written,
            bytes_read: message.bytes_read,
            keys_read: message.keys_read,
        },
        load,
        sample,
    })
}

/// The traffic of a report, as merges and as schedulers weigh it; `None` if the report is about too short a time.
fn traffic(message: &pdpb::RegionHeartbeatRequest) -> Option<(RegionLoad, Sample)> {
    let interval = message.interval?;
    let queries = message.query_stats.as_ref()?;
    let seconds = interval.end_timestamp.saturating_sub(interval.start_timestamp);
    let reads = queries.get.saturating_add(queries.scan);
    let writes = queries.put.saturating_add(queries.delete).saturating_add(queries.delete_range);
    let bytes = message.bytes_read.saturating_add(message.bytes_written);
    let load = RegionLoad::over(seconds, reads.saturating_add(writes), bytes)?;
    let rates = Rates::over(seconds, reads, message.bytes_read, writes, message.bytes_written);
    Some((load, Sample { rates, seconds: u32::try_from(seconds).unwrap_or(u32::MAX) }))
}

fn down_peer(stats: pdpb::PeerStats) -> Result<DownPeer, ConvertError> {
    let peer = stats.peer.ok_or(ConvertError::Missing { message: "PeerStats", field: "peer" })?;
    Ok(DownPeer { peer: peer.try_into()?, down_seconds: stats.down_seconds })
}

/// A command as a region's leader gets it.
pub fn region_command(command: RegionCommand) -> pdpb::RegionHeartbeatResponse {
    let answer = pdpb::RegionHeartbeatResponse {
        region_id: command.region.0,
        region_epoch: Some(command.epoch.into()),
        target_peer: Some(command.leader.into()),
        ..Default::default()
    };
    match command.kind {
        CommandKind::TransferLeader(to) => {
            let peers: Vec<metapb::Peer> = to.into_iter().map(metapb::Peer::from).collect();
            // Stores that know only one target take the first; the others choose among all.
            let transfer_leader = Some(pdpb::TransferLeader { peer: peers.first().copied(), peers });
            pdpb::RegionHeartbeatResponse { transfer_leader, ..answer }
        }
        CommandKind::ChangePeer(change) => {
            pdpb::RegionHeartbeatResponse { change_peer: Some(change_peer(change)), ..answer }
        }
        CommandKind::ChangePeers(changes) => {
            let changes = changes.into_iter().map(change_peer).collect();
            pdpb::RegionHeartbeatResponse { change_peer_v2: Some(pdpb::ChangePeerV2 { changes }), ..answer }
        }
        CommandKind::Split(policy) => {
            pdpb::RegionHeartbeatResponse { split_region: Some(split_region(policy)), ..answer }
        }
        CommandKind::Merge(target) => {
            let merge = Some(pdpb::Merge { target: Some((&*target).into()) });
            pdpb::RegionHeartbeatResponse { merge, ..answer }
        }
    }
}

fn change_peer(change: MemberChange) -> pdpb::ChangePeer {
    let (change_type, role) = match change.kind {
        MemberChangeKind::Vote => (eraftpb::ConfChangeType::AddNode, PeerRole::Voter),
        MemberChangeKind::Learn => (eraftpb::ConfChangeType::AddLearnerNode, PeerRole::Learner),
        MemberChangeKind::Remove => (eraftpb::ConfChangeType::RemoveNode, PeerRole::Voter),
    };
    let peer = Peer { id: change.peer, store_id: change.store, role };
    pdpb::ChangePeer { peer: Some(peer.into()), change_type: change_type.into() }
}

fn split_region(policy: SplitPolicy) -> pdpb::SplitRegion {
    let (policy, keys) = match policy {
        SplitPolicy::Scan => (pdpb::CheckPolicy::Scan, Vec::new()),
        SplitPolicy::Approximate => (pdpb::CheckPolicy::Approximate, Vec::new()),
        SplitPolicy::Keys(keys) => (pdpb::CheckPolicy::Usekey, keys),
    };
    pdpb::SplitRegion { policy: policy.into(), keys }
}

/// A region as scans give it.
pub fn region(info: &RegionInfo) -> pdpb::Region {
    let down_peer = |down: &DownPeer| pdpb::PeerStats { peer: Some(down.peer.into()), down_seconds: down.down_seconds };
    pdpb::Region {
        region: Some(metapb::Region::from(info.descriptor())),
        leader: info.leader().map(metapb::Peer::from),
        down_peers: info.report.down_peers.iter().map(down_peer).collect(),
        pending_peers: info.report.pending_peers.iter().copied().map(metapb::Peer::from).collect(),
        buckets: None,
    }
}

/// A region as a look-up by key or id gives it.
pub fn region_answer(info: &RegionInfo) -> pdpb::GetRegionResponse {
    let pdpb::Region { region, leader, down_peers, pending_peers, buckets } = region(info);
    pdpb::GetRegionResponse { header: None, region, leader, down_peers, pending_peers, buckets }
}

/// A region as the stream of look-ups gives it.
pub fn region_by_id(info: &RegionInfo) -> pdpb::RegionResponse {
    let pdpb::Region { region, leader, down_peers, pending_peers, buckets } = region(info);
    pdpb::RegionResponse { region, leader, down_peers, pending_peers, buckets }
}

/// A barrier as clients get it; `None` for one that has lapsed.
pub fn gc_barrier(name: &[u8], barrier: Barrier, unix_ms: u64) -> Option<pdpb::GcBarrierInfo> {
    (!barrier.is_expired(unix_ms)).then(|| pdpb::GcBarrierInfo {
        barrier_id: String::from_utf8_lossy(name).into_owned(),
        barrier_ts: barrier.at.get(),
        ttl_seconds: barrier.ttl_seconds(unix_ms),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn heartbeat(start_key: Bytes) -> pdpb::RegionHeartbeatRequest {
        let peer = metapb::Peer { id: 8, store_id: 1, ..Default::default() };
        let region_epoch = Some(metapb::RegionEpoch { conf_ver: 1, version: 1 });
        let region = metapb::Region { id: 7, start_key, region_epoch, peers: vec![peer], ..Default::default() };
        pdpb::RegionHeartbeatRequest { region: Some(region), leader: Some(peer), term: 6, ..Default::default() }
    }

    /// Else each route would keep the heartbeat, and all that came with it, in memory.
    #[test]
    fn a_report_keeps_nothing_of_its_message() {
        let message = Bytes::from(vec![b'k'; 1 << 20]);
        let report = region_report(heartbeat(message.slice(..2))).unwrap();
        assert_eq!(&report.descriptor.range.start[..], b"kk");
        assert!(message.is_unique());
    }

    #[test]
    fn a_report_without_its_parts_is_refused() {
        let whole = heartbeat(Bytes::new());
        let without_region = pdpb::RegionHeartbeatRequest { region: None, ..whole.clone() };
        let without_leader = pdpb::RegionHeartbeatRequest { leader: None, ..whole.clone() };
        let down = pdpb::PeerStats { peer: None, down_seconds: 1 };
        let without_peer = pdpb::RegionHeartbeatRequest { down_peers: vec![down], ..whole.clone() };
        for message in [without_region, without_leader, without_peer] {
            assert!(matches!(region_report(message), Err(ConvertError::Missing { .. })));
        }
        assert!(region_report(whole).is_ok());
    }

    #[test]
    fn gets_and_scans_are_reads_and_puts_and_deletes_are_writes() {
        let sample = |seconds: u64| {
            let queries =
                pdpb::QueryStats { get: 1000, scan: 200, put: 300, delete: 40, delete_range: 10, ..Default::default() };
            let message = pdpb::RegionHeartbeatRequest {
                interval: Some(pdpb::TimeInterval { start_timestamp: 50, end_timestamp: 50 + seconds }),
                query_stats: Some(queries),
                bytes_read: 70 * 4096,
                bytes_written: 20 * 4096,
                ..heartbeat(Bytes::new())
            };
            region_report(message).unwrap().sample
        };
        assert_eq!(sample(10), Some(Sample { rates: Rates { reads: 127, writes: 37 }, seconds: 10 }));
        assert_eq!((sample(0), sample(RegionLoad::MIN_SECONDS - 1)), (None, None));
        assert_eq!(region_report(heartbeat(Bytes::new())).unwrap().sample, None);
    }

    #[test]
    fn a_store_says_that_it_is_slow() {
        let stats = store_stats(&pdpb::StoreStats { is_slow: true, ..Default::default() });
        assert!(stats.is_slow && store_stats_message(&stats).is_slow);
    }

    #[test]
    fn a_lapsed_barrier_is_no_barrier() {
        let barrier = |expires_unix_ms, unix_ms| {
            let point = Barrier { at: Timestamp(5), expires_unix_ms, fault: None };
            gc_barrier(&Bytes::from_static(b"backup"), point, unix_ms).map(|barrier| barrier.ttl_seconds)
        };
        assert_eq!(barrier(2000, 2000), None);
        assert_eq!(barrier(2001, 2000), Some(1));
        assert_eq!(barrier(u64::MAX, u64::MAX), Some(i64::MAX));
    }
}
