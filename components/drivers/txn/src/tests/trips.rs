//! Tests that a client far from the TSO or the leaders waits for no needless round trip (N7). A *question* is one
//! request to the TSO. A *command* is a call of a stored procedure at a region's leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use mvcc::Request;
use types::{RegionId, Timestamp};

use super::commands::append;
use super::leases;
use super::world::{SECOND, World};

const MILLISECOND: Duration = Duration::from_millis(1);
const TRIP: Duration = Duration::from_millis(100);

fn questions(world: &World) -> u64 {
    world.shared.timestamp_questions.load(Ordering::SeqCst)
}

fn distant(delay: Duration) -> World {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    *world.shared.oracle_delay.lock() = delay;
    world
}

/// Starts one caller each millisecond, and returns the longest time that a caller has waited.
fn stream_of_callers(world: &mut World, callers: u32) -> Duration {
    let client = &world.shared.client();
    let call = async |number: u32| {
        client.host().sleep(MILLISECOND * number).await;
        let began = client.host().now();
        client.timestamp().await.unwrap();
        client.host().now().since(began)
    };
    world.run(join_all((0..callers).map(call))).into_iter().max().unwrap()
}

#[test]
fn a_caller_does_not_wait_for_the_question_before_its_own() {
    let mut world = distant(TRIP);
    let before = questions(&world);
    assert!(stream_of_callers(&mut world, 300) <= TRIP + 6 * MILLISECOND);
    assert!(questions(&world) - before <= 300 / 5 + 2);
}

#[test]
fn a_question_sets_a_short_timer_only_while_another_caller_waits() {
    let mut world = distant(TRIP);
    let (client, shared) = (world.client.clone(), world.shared.clone());
    let overtaken_at = client.host().now() + 5 * MILLISECOND;
    let has_timer = async || {
        client.host().sleep(MILLISECOND).await;
        shared.timers.lock().contains_key(&overtaken_at)
    };
    let later = async { (has_timer().await, join(client.timestamp(), has_timer()).await.1) };
    assert_eq!(world.run(join(client.timestamp(), later)).1, (false, true));
}

#[test]
fn a_slow_oracle_gets_a_bounded_number_of_questions() {
    let mut world = distant(2 * SECOND);
    let before = questions(&world);
    stream_of_callers(&mut world, 1000);
    let asked = questions(&world) - before;
    assert!(asked <= 70, "{asked}");
}

#[test]
fn an_overtaken_answer_does_not_set_the_time_back() {
    let mut world = distant(TRIP);
    let (client, shared) = (world.client.clone(), world.shared.clone());
    let later = async {
        client.host().sleep(TRIP / 2).await;
        *shared.oracle_delay.lock() = Duration::ZERO;
        client.timestamp().await.unwrap()
    };
    let (earlier, later) = world.run(join(client.timestamp(), later));
    assert!(earlier.unwrap() < later);
    assert!(client.cluster().oracle().last() >= Some(later));
}

#[test]
fn commands_find_their_start_timestamps_in_stock() {
    let mut world = distant(TRIP);
    let client = world.client.clone();
    world.run(client.prepare_commands()).unwrap();
    let mut last = Timestamp::ZERO;
    for _ in 0..1000 {
        world.pass(2 * MILLISECOND);
        let began = client.host().now();
        let name = world.run(client.cluster().oracle().name(Timestamp::ZERO, began + SECOND)).unwrap();
        assert_eq!(client.host().now(), began);
        assert!(std::mem::replace(&mut last, name) < name);
    }
}

#[test]
fn a_command_across_a_known_border_asks_no_one() {
    let (mut world, leases) = leases::world();
    world.shared.split("k1");
    assert!(world.run(append(&leases, "k")).unwrap().is_none());
    world.pass(2 * SECOND);
    let began = world.client.host().now();
    assert!(world.run(append(&leases, "k")).unwrap().is_none());
    assert_eq!(world.client.host().now(), began);
}

#[test]
fn the_primary_is_a_key_with_a_near_leader() {
    for (near, primary) in [(None, "a"), (Some(RegionId(1)), "a"), (Some(RegionId(2)), "x")] {
        let mut world = World::new(&["m"]);
        world.put(&["a", "x", "y"], "1");
        world.shared.sent.lock().clear();
        *world.shared.near.lock() = near;
        world.put(&["a", "x", "y"], "2");
        let names_it = |sent: &Request| matches!(sent, Request::Prewrite(sent) if sent.primary_lock == primary);
        assert_eq!(world.sum(|sent| names_it(sent).into()), 2);
        assert_eq!((world.locks(), &*world.data()), (0, "a=2 x=2 y=2"));
    }
}
