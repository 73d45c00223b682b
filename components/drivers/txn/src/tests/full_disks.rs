//! Tests of what a client does on full disks: its promise to add no data, smaller steps, and waits (T8).

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join;
use mvcc::Request;
use proto::kvrpcpb::Op;
use types::KeyRange;

use super::leases::{data, put, world};
use super::world::{Fate, SECOND, World};

/// Makes the disks refuse each put without the promise, and each prewrite with more than `most_keys` keys. They refuse
/// all groups of commands but those of a single keep-alive.
fn fill(world: &World, most_keys: usize) {
    world.rule(move |request| {
        let is_refused = match request {
            Request::Prewrite(prewrite) => {
                let has_put = prewrite.mutations.iter().any(|mutation| mutation.op() != Op::Del);
                has_put && !prewrite.adds_no_data || prewrite.mutations.len() > most_keys
            }
            Request::Group(group) => group.commands.iter().any(|command| !command.is_renewal),
            _ => false,
        };
        if is_refused { Fate::DiskFull } else { Fate::Serve }
    });
}

#[test]
fn a_long_revoke_passes_a_full_disk_in_steps_that_fit() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    (0..40).for_each(|number| put(&mut world, &format!("key{number}"), "value", &lease));
    fill(&world, 8);
    assert!(world.run(leases.revoke(lease.id())).unwrap().is_some());
    assert_eq!(data(&mut world), "");
}

#[test]
fn a_keep_alive_passes_a_full_disk_as_a_transaction_too() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    world.rule(|request| match request {
        Request::Command(_) => Fate::Unknown,
        Request::Prewrite(prewrite) if !prewrite.adds_no_data => Fate::DiskFull,
        _ => Fate::Serve,
    });
    assert_eq!(world.run(lease.keep_alive()), Ok(60 * SECOND));
}

#[test]
fn a_keep_alive_is_not_refused_for_the_other_commands_of_its_group() {
    let (mut world, leases) = world();
    let [renewed, revoked] = [(); 2].map(|()| world.run(leases.grant(60 * SECOND)).unwrap());
    fill(&world, 8);
    let (renewal, revoke) = world.run(join(leases.keep_alive(renewed.id()), leases.revoke(revoked.id())));
    assert!(renewal.is_ok() && revoke.is_ok(), "{renewal:?} {revoke:?}");
    assert!(world.count(|request| matches!(request, Request::Group(group) if group.commands.len() == 2)) > 0);
}

#[test]
fn a_range_is_deleted_in_steps_that_fit_a_full_disk() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..100).for_each(|number| txn.put(format!("key{number}"), "value"))).unwrap();
    let client = world.client.clone();
    fill(&world, 0);
    assert!(world.run(client.delete_range(KeyRange::all())).unwrap_err().is_disk_full());
    fill(&world, 10);
    world.run(client.delete_range(KeyRange::all())).unwrap();
    assert_eq!(world.data(), "");
}

#[test]
fn writes_that_must_wait_for_space_are_repeated() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    put(&mut world, "key", "value", &lease);
    let client = world.client.clone();
    // Each write waits for several seconds.
    let tries = AtomicUsize::new(0);
    world.rule(move |request| {
        let is_write = matches!(request, Request::Prewrite(_) | Request::Group(_));
        if is_write && tries.fetch_add(1, Ordering::Relaxed) % 20 < 19 { Fate::Refuse } else { Fate::Serve }
    });
    world.run(lease.keep_alive()).unwrap();
    world.run(client.delete_range(KeyRange::new("", "z"))).unwrap();
    assert!(world.run(leases.revoke(lease.id())).unwrap().is_some());
}
