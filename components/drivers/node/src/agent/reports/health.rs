//! The health of a region's members, as its leader sees it.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::pdpb::PeerStats;
use region::{MemberStatus, RegionStatus};
use types::{Instant, Peer, PeerId, RegionId, Term};

use crate::agent::config::AgentConfig;

/// Members that need attention.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Health {
    /// The members that have been silent for long, and for how long.
    pub(super) down: Vec<PeerStats>,
    /// The members that the log cannot bring forward: they need a snapshot, or are about to get their first.
    pub(super) pending: Vec<Peer>,
}

impl Health {
    pub(super) fn is_fine(&self) -> bool {
        self.down.is_empty() && self.pending.is_empty()
    }

    /// Whether the same members need attention.
    pub(super) fn is_alike(&self, other: &Self) -> bool {
        let down = |health: &Self| health.down.iter().map(|down| down.peer).collect::<Vec<_>>();
        self.pending == other.pending && down(self) == down(other)
    }
}

/// Members that never answered their present leader, and since when that is known.
#[derive(Debug, Default)]
pub(super) struct Silence(BTreeMap<(RegionId, PeerId), (Term, Instant)>);

impl Silence {
    /// The health of a region that is led here.
    pub(super) fn health(&mut self, status: &RegionStatus, config: &AgentConfig, now: Instant) -> Health {
        let mut health = Health::default();
        for member in &status.members {
            let silent = self.silent_for(status, member, config.tick, now);
            if silent >= config.max_peer_down {
                let down_seconds = silent.as_secs();
                health.down.push(PeerStats { peer: Some(member.peer.into()), down_seconds });
            }
            // Without progress the match is zero, which is below every truncated index.
            if member.matched < status.apply_state.truncated && member.peer.id != status.peer.id {
                health.pending.push(member.peer);
            }
        }
        health
    }

    fn silent_for(&mut self, status: &RegionStatus, member: &MemberStatus, tick: Duration, now: Instant) -> Duration {
        let key = (status.descriptor.id, member.peer.id);
        if let Some(ticks) = member.silent_ticks {
            self.0.remove(&key);
            return tick.saturating_mul(ticks);
        }
        let (term, since) = self.0.entry(key).or_insert((status.term, now));
        if *term != status.term {
            (*term, *since) = (status.term, now);
        }
        now.since(*since)
    }

    /// Forgets a region that is no longer led here.
    pub(super) fn forget(&mut self, region: RegionId) {
        while let Some((&member, _)) = self.0.range((region, PeerId(0))..=(region, PeerId(u64::MAX))).next() {
            self.0.remove(&member);
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::ApplyState;
    use region::Role;
    use store::SplitConfig;
    use types::{KeyRange, LogIndex, RegionDescriptor, RegionEpoch};

    use super::*;

    fn config() -> AgentConfig {
        AgentConfig {
            region_interval: Duration::from_secs(60),
            store_interval: Duration::from_secs(10),
            max_peer_down: Duration::from_secs(10),
            consistency_interval: Duration::ZERO,
            tick: Duration::from_secs(1),
            election_ticks: 9,
            split: SplitConfig::default(),
            started_unix_s: 0,
        }
    }

    fn status(term: u64, silent: Option<u32>, matched: u64) -> RegionStatus {
        let peers = [11, 12].map(|id: u64| Peer::voter(id.into(), (id - 10).into()));
        let member = |peer, matched: u64, silent_ticks| MemberStatus {
            peer,
            matched: LogIndex(matched),
            active: silent_ticks == Some(0),
            silent_ticks,
        };
        RegionStatus {
            descriptor: RegionDescriptor {
                id: 1.into(),
                range: KeyRange::all(),
                epoch: RegionEpoch { conf_ver: 1, version: 1 },
                peers: peers.to_vec(),
            },
            peer: peers[0],
            role: Role::Leader,
            term: Term(term),
            leader: Some(peers[0]),
            committed: LogIndex(20),
            apply_state: ApplyState { truncated: LogIndex(8), ..ApplyState::default() },
            fenced: false,
            quarantined: false,
            makes_way: false,
            freeze: None,
            last_index: LogIndex(20),
            log_bytes: 0,
            members: vec![member(peers[0], 0, Some(0)), member(peers[1], matched, silent)],
        }
    }

    fn down(seconds: u64) -> Vec<PeerStats> {
        vec![PeerStats { peer: Some(Peer::voter(12.into(), 2.into()).into()), down_seconds: seconds }]
    }

    #[test]
    fn who_is_behind_the_log_is_pending() {
        let mut silence = Silence::default();
        let now = Instant::ORIGIN;
        let health = silence.health(&status(6, Some(0), 8), &config(), now);
        assert!(health.is_fine(), "the log begins behind what it has: {health:?}");
        let health = silence.health(&status(6, Some(0), 7), &config(), now);
        assert_eq!(health.pending, [Peer::voter(12.into(), 2.into())]);
        assert!(silence.health(&status(6, None, 0), &config(), now).is_alike(&health));
    }

    #[test]
    fn who_is_silent_for_long_is_down() {
        let mut silence = Silence::default();
        let now = Instant::ORIGIN;
        assert!(silence.health(&status(6, Some(9), 20), &config(), now).is_fine());
        assert_eq!(silence.health(&status(6, Some(12), 20), &config(), now).down, down(12));
    }

    #[test]
    fn who_never_answered_is_down_in_the_end() {
        let mut silence = Silence::default();
        let begun = Instant::ORIGIN;
        let mut at = |term, silent, seconds| {
            let now = begun + Duration::from_secs(seconds);
            silence.health(&status(term, silent, 20), &config(), now).down
        };
        assert_eq!(at(6, None, 0), []);
        assert_eq!(at(6, None, 11), down(11));
        assert_eq!(at(7, None, 12), [], "another leadership, which may hear of it yet");
        assert_eq!(at(7, None, 22), down(10));
        assert_eq!(at(7, Some(1), 23), []);
        assert_eq!(at(7, None, 30), []);
    }
}
