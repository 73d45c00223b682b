//! Liveness heartbeats and their responses as they travel.

use std::time::Duration;

use lease::{
    Denial, Life, LivenessHeartbeat, LivenessResponse, MAX_NAMED_STORES, MAX_QUESTIONS, Position, PromiseNumber,
    Question, Reach, Readiness, Room, SignalKind,
};
use proto::transport as wire;
use types::Uptime;

/// Puts a signal into a batch, in place of an older signal of the same kind.
pub(crate) fn put(batch: &mut wire::Batch, signal: SignalKind) {
    match signal {
        SignalKind::Heartbeat(LivenessHeartbeat {
            life,
            sent,
            hears_you,
            needs_you,
            questions,
            reach,
            synced_to,
            window_bytes,
            room,
        }) => {
            let encode = |Question { region, term, asker, wants_heartbeat }| wire::Question {
                region_id: region.0,
                term: term.0,
                asker: asker.0,
                wants_heartbeat,
            };
            let questions = questions.into_iter().map(encode).collect();
            let [silent, cut_off] =
                [reach.silent, reach.cut_off].map(|stores| stores.into_iter().map(|store| store.0).collect());
            let lacks_coordinator = reach.lacks_coordinator;
            batch.beat = Some(wire::Beat {
                life: life.0,
                sent: sent.0,
                hears_you,
                needs_you,
                questions,
                silent,
                cut_off,
                lacks_coordinator,
                synced_to,
                window_bytes,
                room: room.map(encode_room),
            });
        }
        SignalKind::Response(LivenessResponse { life, sent, number, lasts, denials, readiness, is_slow }) => {
            let encode =
                |Denial { region, term, still_leads }| wire::Denial { region_id: region.0, term: term.0, still_leads };
            let lasts_nanos = lasts.as_nanos() as u64;
            let denials = denials.into_iter().map(encode).collect();
            let wall_ms = readiness.map(|ready| ready.wall_ms);
            let is_ttl_on = readiness.is_some_and(|ready| ready.is_ttl_on);
            batch.echo = Some(wire::Echo {
                life: life.0,
                sent: sent.0,
                number: number.get(),
                lasts_nanos,
                denials,
                wall_ms,
                is_ttl_on,
                is_slow,
            });
        }
    }
}

/// Takes the signals out of a batch. `None` stands for a signal that no correct store sends.
pub(crate) fn take(batch: &mut wire::Batch) -> impl Iterator<Item = Option<SignalKind>> + use<> {
    batch.beat.take().map(decode_heartbeat).into_iter().chain(batch.echo.take().map(decode_response))
}

/// A position as a Hello or a Welcome carries it.
pub(crate) fn encode_position(Position { instance, life, synced_to, known_for }: Position) -> wire::Position {
    wire::Position { instance: instance.0, life: life.0, synced_to, known_for_nanos: known_for.as_nanos() as u64 }
}

pub(crate) fn decode_position(position: wire::Position) -> Position {
    let wire::Position { instance, life, synced_to, known_for_nanos } = position;
    Position {
        instance: instance.into(),
        life: Life(life),
        synced_to,
        known_for: Duration::from_nanos(known_for_nanos),
    }
}

fn encode_room(Room { for_writes, for_ends, idle_below, largest, is_full }: Room) -> wire::Room {
    wire::Room { for_writes, for_ends, idle_below, largest, is_full }
}

fn decode_room(wire::Room { for_writes, for_ends, idle_below, largest, is_full }: wire::Room) -> Room {
    Room { for_writes, for_ends, idle_below, largest, is_full }
}

fn decode_heartbeat(beat: wire::Beat) -> Option<SignalKind> {
    let wire::Beat {
        life,
        sent,
        hears_you,
        needs_you,
        questions,
        silent,
        cut_off,
        lacks_coordinator,
        synced_to,
        window_bytes,
        room,
    } = beat;
    let stores = |ids: Vec<u64>| (ids.len() <= MAX_NAMED_STORES).then(|| ids.into_iter().map(Into::into).collect());
    let reach = Reach { silent: stores(silent)?, lacks_coordinator, cut_off: stores(cut_off)? };
    let decode = |wire::Question { region_id, term, asker, wants_heartbeat }| Question {
        region: region_id.into(),
        term: term.into(),
        asker: asker.into(),
        wants_heartbeat,
    };
    let questions = (questions.len() <= MAX_QUESTIONS).then(|| questions.into_iter().map(decode).collect())?;
    Some(SignalKind::Heartbeat(LivenessHeartbeat {
        life: Life(life),
        sent: Uptime(sent),
        hears_you,
        needs_you,
        questions,
        reach,
        synced_to,
        window_bytes,
        room: room.map(decode_room),
    }))
}

fn decode_response(echo: wire::Echo) -> Option<SignalKind> {
    let wire::Echo { life, sent, number, lasts_nanos, denials, wall_ms, is_ttl_on, is_slow } = echo;
    let decode = |wire::Denial { region_id, term, still_leads }| Denial {
        region: region_id.into(),
        term: term.into(),
        still_leads,
    };
    let denials = (denials.len() <= MAX_QUESTIONS).then(|| denials.into_iter().map(decode).collect())?;
    let number = PromiseNumber::new(number)?;
    let lasts = Duration::from_nanos(lasts_nanos);
    let readiness = wall_ms.map(|wall_ms| Readiness { wall_ms, is_ttl_on });
    Some(SignalKind::Response(LivenessResponse {
        life: Life(life),
        sent: Uptime(sent),
        number,
        lasts,
        denials,
        readiness,
        is_slow,
    }))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests {
    use prost::Message;
    use types::seed::Rng;

    use super::*;

    fn draw(rng: &mut Rng, count: usize) -> [SignalKind; 2] {
        let life = Life(rng.next_u64());
        let sent = Uptime(rng.next_u64());
        let region = rng.next_u64().into();
        let term = rng.next_u64().into();
        let asker = rng.next_u64().into();
        let questions = vec![Question { region, term, asker, wants_heartbeat: rng.one_in(2) }; count];
        let denials = vec![Denial { region, term, still_leads: rng.one_in(2) }; count];
        let number = PromiseNumber::MIN | rng.next_u64();
        let lasts = Duration::from_nanos(rng.next_u64());
        let readiness = rng.one_in(2).then(|| Readiness { wall_ms: rng.next_u64(), is_ttl_on: rng.one_in(2) });
        [
            SignalKind::Heartbeat(LivenessHeartbeat {
                reach: Reach {
                    silent: vec![rng.next_u64().into()],
                    lacks_coordinator: rng.one_in(2),
                    cut_off: vec![rng.next_u64().into(); 2],
                },
                life,
                sent,
                hears_you: rng.one_in(2),
                needs_you: rng.one_in(2),
                synced_to: rng.next_u64(),
                window_bytes: rng.next_u64(),
                room: rng.one_in(2).then(|| Room {
                    for_writes: rng.next_u64(),
                    for_ends: rng.next_u64(),
                    idle_below: rng.next_u64(),
                    largest: rng.next_u64(),
                    is_full: rng.one_in(2),
                }),
                questions,
            }),
            SignalKind::Response(LivenessResponse {
                life,
                sent,
                number,
                lasts,
                denials,
                readiness,
                is_slow: rng.one_in(2),
            }),
        ]
    }

    fn carry(signals: impl IntoIterator<Item = SignalKind>) -> Vec<Option<SignalKind>> {
        let mut batch = wire::Batch::default();
        signals.into_iter().for_each(|signal| put(&mut batch, signal));
        take(&mut wire::Batch::decode(&batch.encode_to_vec()[..]).unwrap()).collect()
    }

    #[test]
    fn the_newest_signal_of_each_kind_arrives_unchanged() {
        let mut rng = Rng::new(1);
        for count in (0..200).chain([MAX_QUESTIONS]) {
            let older = draw(&mut rng, 1);
            let newer = draw(&mut rng, count);
            assert_eq!(carry(older.into_iter().chain(newer.clone())), newer.map(Some));
        }
    }

    #[test]
    fn signals_beyond_their_bounds_are_refused() {
        assert_eq!(carry(draw(&mut Rng::new(1), MAX_QUESTIONS + 1)), [None, None]);
        assert_eq!(decode_response(wire::Echo::default()), None, "no promise has the number 0");
    }
}
