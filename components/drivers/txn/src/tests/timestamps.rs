//! Shared questions (T17) and the gate (T11).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use mvcc::Request;
use proto::kvrpcpb::{Context, GetRequest};
use types::Timestamp;

use super::world::{SECOND, World};
use crate::Refusal;

fn read_at(timestamp: Timestamp) -> Request {
    GetRequest { version: timestamp.get(), ..Default::default() }.into()
}

fn questions(world: &World) -> u64 {
    world.shared.timestamp_questions.load(Ordering::SeqCst)
}

#[test]
fn callers_share_a_question_and_get_distinct_timestamps() {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    let (client, before) = (world.client.clone(), questions(&world));
    let timestamps = world.run(join_all((0..1500).map(|_| client.timestamp())));
    assert_eq!(timestamps.into_iter().map(Result::unwrap).collect::<BTreeSet<_>>().len(), 1500);
    assert_eq!(questions(&world) - before, 2);
}

#[test]
fn a_caller_does_not_join_a_question_that_has_left() {
    let mut world = World::new(&[]);
    let (client, other) = (world.client.clone(), world.shared.client());
    let late = async {
        client.host().sleep(Duration::from_micros(100)).await;
        let earlier = other.timestamp();
        join(earlier, client.timestamp()).await
    };
    let (_, (earlier, later)) = world.run(join(client.timestamp(), late));
    assert!(earlier.unwrap() < later.unwrap());
}

#[test]
fn a_given_timestamp_passes_the_gate_without_a_question() {
    let mut world = World::new(&[]);
    let (client, gate) = (world.client.clone(), world.tasks.gate().clone());
    assert!(gate.admits(&read_at(Timestamp::MAX)) && !gate.admits(&read_at(Timestamp(1))));
    for _ in 0..700 {
        world.pass(Duration::from_millis(37));
        assert!(gate.admits(&read_at(world.run(client.timestamp()).unwrap())));
    }
}

#[test]
fn an_invented_timestamp_waits_or_is_refused() {
    let mut world = World::new(&[]);
    let (client, gate) = (world.client.clone(), world.tasks.gate().clone());
    let now = world.run(client.timestamp()).unwrap();
    let mut admit = |ahead, wait| world.run(gate.admit(&read_at(now.plus(ahead)), client.host().now() + wait));
    let refusal = admit(60 * SECOND, 100 * SECOND).unwrap_err();
    assert!(refusal.to_string().contains("lies 60 s ahead of the cluster's time"), "{refusal}");
    assert!(matches!(admit(5 * SECOND, SECOND), Err(Refusal::Oracle(_))));
    assert_eq!(admit(5 * SECOND, 10 * SECOND), Ok(()));
    assert!(world.run(client.timestamp()).unwrap() > now.plus(5 * SECOND));
}

#[test]
fn a_stale_read_gets_no_slack() {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    let (client, gate) = (world.client.clone(), world.tasks.gate().clone());
    let soon = world.run(client.timestamp()).unwrap().plus(Duration::from_millis(80));
    let context = Some(Context { stale_read: true, ..Default::default() });
    let stale = GetRequest { context, version: soon.get(), ..Default::default() }.into();
    assert!(gate.admits(&read_at(soon)) && !gate.admits(&stale));
    assert_eq!(world.run(gate.admit(&stale, client.host().now() + SECOND)), Ok(()));
    assert!(world.run(client.timestamp()).unwrap() > soon);
}
