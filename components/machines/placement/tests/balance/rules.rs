//! Rules for key ranges (B8).

use std::collections::BTreeMap;
use std::time::Duration;

use placement::{
    AdminRequest, LabelConstraint, LabelOp, MAX_RULE_BYTES, MAX_RULES, Obstacle, PlacementConfig, Rule, RuleError,
    Rules, Scheduler, StoreMerges, Unfit,
};
use types::KeyRange;
use types::seed::Rng;

use super::{MINUTE, World};

fn constraint(key: &str, op: LabelOp, values: &[&str]) -> LabelConstraint {
    LabelConstraint { key: key.to_owned(), op, values: values.iter().map(|value| (*value).to_owned()).collect() }
}

fn rule(id: &str, start: &[u8], end: &[u8]) -> Rule {
    let range = KeyRange::new(start.to_vec(), end.to_vec());
    Rule { id: id.to_owned(), range, replicas: 3, constraints: Vec::new(), leader_constraints: Vec::new() }
}

/// Six regions on stores 1 to 3. Stores 3 to 6 have fast disks, and store 6 is in another zone.
fn world(config: PlacementConfig, rule: Rule) -> World {
    let mut world = World::new(config, 6, 6);
    (3..=5).for_each(|store| world.bench.add_store(store, &[("disk", "ssd")]));
    world.bench.add_store(6, &[("disk", "SSD"), ("zone", "west")]);
    world.bench.placement.check_rule(&rule).unwrap();
    world.bench.placement.set_rules(Rules::new(vec![rule]).unwrap());
    world
}

#[test]
fn replicas_and_leaders_follow_their_rule_and_the_balancers_leave_them() {
    let constraints = vec![constraint("disk", LabelOp::In, &["ssd"])];
    let leader_constraints = vec![constraint("zone", LabelOp::Exists, &[])];
    for replicas in 1..=4 {
        let (constraints, leader_constraints) = (constraints.clone(), leader_constraints.clone());
        let mut world = world(
            PlacementConfig::default(),
            Rule { replicas, constraints, leader_constraints, ..rule("a", &[1], &[5]) },
        );
        world.run(40 * MINUTE);
        for id in 1..=4 {
            let stores = world.stores_of(id);
            assert!(stores.len() == replicas && stores[0] >= 3 && world.leader_of(id) == 6, "{id}: {stores:?}");
        }
        assert_eq!([5, 6].map(|id| world.stores_of(id).len()), [3, 3]);
        assert_eq!(world.operators_in(30 * MINUTE), 0);
    }
}

#[test]
fn regions_split_at_the_borders_and_never_merge_across_them() {
    let config = PlacementConfig { split_merge_interval: Duration::from_secs(1), ..Default::default() };
    let mut world = world(config, rule("a", &[2, 5], &[4, 5]));
    world.pause(&Scheduler::ALL);
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = 1 << 20);
    world.run(MINUTE);
    assert_eq!(world.bench.regions.len(), 8);
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = 1 << 20);
    world.bench.placement.set_merges(world.bench.now, StoreMerges { are_understood: true, ..Default::default() });
    world.run(10 * MINUTE);
    let regions: Vec<_> = world.bench.placement.table().regions().map(|info| info.descriptor().clone()).collect();
    assert_eq!(regions.iter().map(|region| &region.range.start[..]).collect::<Vec<_>>(), [&[1][..], &[2, 5], &[4, 5]]);
    let refused = world.bench.admin_request(regions[0].id.0, &AdminRequest::Merge { into: regions[1].id }).unwrap_err();
    assert!(refused.to_string().contains("border of a rule"), "{refused}");
}

#[test]
fn a_replica_stays_where_no_store_fits_and_people_are_told() {
    let constraints = vec![constraint("disk", LabelOp::Exists, &[])];
    let mut world = world(PlacementConfig::default(), Rule { constraints, ..rule("a", &[1], &[2]) });
    world.pause(&Scheduler::ALL);
    (5..=6).for_each(|store| world.bench.add_store(store, &[]));
    world.run(5 * MINUTE);
    assert_eq!((world.stores_of(1).len(), &world.stores_of(1)[1..]), (3, &[3, 4][..]));
    assert_eq!(world.bench.placement.unplaced(), BTreeMap::from([(Obstacle::NoStore(Unfit::Rule), 1)]));
    let refused = world.bench.admin_request(1, &AdminRequest::AddPeer { to: 5.into() }).unwrap_err();
    assert!(refused.to_string().contains("rule"), "{refused}");
}

#[test]
fn a_rule_that_no_store_fits_does_not_keep_a_replica_on_a_full_disk() {
    let leader_constraints = vec![constraint("zone", LabelOp::Exists, &[])];
    let mut world = world(PlacementConfig::default(), Rule { leader_constraints, ..rule("a", b"", b"") });
    world.pause(&Scheduler::ALL);
    world.bench.add_store(6, &[]);
    world.store_mut(1).available_bytes = 1 << 30;
    world.run(MINUTE);
    assert_eq!(world.replicas_on(1), 0);
    assert_eq!(world.bench.placement.unplaced(), BTreeMap::from([(Obstacle::NoStore(Unfit::Rule), 6)]));
}

#[test]
fn an_exclusive_store_takes_only_the_regions_of_a_rule_that_names_it() {
    let mut world = World::new(PlacementConfig::default(), 5, 6);
    (4..=5).for_each(|store| world.bench.add_store(store, &[("$audit", "yes")]));
    let constraints = vec![constraint("$audit", LabelOp::Exists, &[])];
    let rules = vec![Rule { replicas: 1, constraints, ..rule("a", &[1], &[3]) }, rule("b", &[3], &[5])];
    world.bench.placement.set_rules(Rules::new(rules).unwrap());
    world.run(30 * MINUTE);
    assert_eq!(world.replicas(), [4, 4, 4, 1, 1]);
}

#[test]
fn a_rule_that_the_stores_cannot_keep_is_refused() {
    let config =
        PlacementConfig { location_labels: vec!["zone".into()], isolation_level: "zone".into(), ..Default::default() };
    let mut world = World::empty(config, 4);
    for (store, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        world.bench.add_store(store, &[("zone", zone)]);
    }
    let not_in = |zone| vec![constraint("zone", LabelOp::NotIn, &[zone])];
    let absent = vec![constraint("zone", LabelOp::NotExists, &[])];
    for (rule, why) in [
        (Rule { replicas: 5, ..rule("a", b"", b"") }, "only 4 stores"),
        (Rule { constraints: not_in("a"), ..rule("a", b"", b"") }, "only 2 stores"),
        (Rule { constraints: not_in("c"), ..rule("a", b"", b"") }, "only 2 different values of \"zone\""),
        (Rule { constraints: vec![constraint("Zone", LabelOp::NotIn, &["a"])], ..rule("a", b"", b"") }, "\"zone\""),
        (Rule { leader_constraints: absent, ..rule("a", b"", b"") }, "leader constraints"),
    ] {
        let refused = world.bench.placement.check_rule(&rule).unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
    }
    world.bench.placement.check_rule(&rule("a", b"", b"")).unwrap();
}

#[test]
fn rules_that_make_no_sense_are_refused() {
    let with = |constraint| Rule { constraints: vec![constraint], ..rule("a", b"", b"") };
    for rules in [
        vec![rule("", b"", b"")],
        vec![rule("..", b"", b"")],
        vec![rule("a/b", b"", b"")],
        vec![rule(&"a".repeat(65), b"", b"")],
        vec![rule("a", b"b", b"b")],
        vec![rule("a", &[1; MAX_RULE_BYTES], b"")],
        vec![Rule { replicas: 0, ..rule("a", b"", b"") }],
        vec![Rule { replicas: 8, ..rule("a", b"", b"") }],
        vec![with(constraint("", LabelOp::Exists, &[]))],
        vec![with(constraint("zone", LabelOp::In, &[]))],
        vec![with(constraint("zone", LabelOp::In, &[""]))],
        vec![with(constraint("zone", LabelOp::Exists, &["a"]))],
        vec![rule("a", b"", b"b"), rule("a", b"b", b"")],
    ] {
        assert!(matches!(Rules::new(rules.clone()), Err(RuleError::Invalid { .. })), "{rules:?}");
    }
    assert!(matches!(Rules::new(vec![rule("a", b"", b""); MAX_RULES + 1]), Err(RuleError::TooMany { .. })));
}

#[test]
fn rules_are_found_as_a_search_over_all_of_them_finds_them() {
    let key = |rng: &mut Rng| Some(rng.below(8) as u8).filter(|byte| *byte > 0).into_iter().collect::<Vec<u8>>();
    for seed in 0..2000 {
        let mut rng = Rng::new(seed);
        let mut drawn: Vec<Rule> = (0..3).map(|id| rule(&id.to_string(), &key(&mut rng), &key(&mut rng))).collect();
        drawn.retain(|rule| !rule.range.is_empty());
        let overlaps = |(at, rule): (usize, &Rule)| drawn[..at].iter().any(|other| other.range.overlaps(&rule.range));
        let rules = Rules::new(drawn.clone());
        assert_eq!(rules.is_err(), drawn.iter().enumerate().any(overlaps), "seed {seed}");
        let range = KeyRange::new(key(&mut rng), key(&mut rng));
        if let (Ok(rules), false) = (rules, range.is_empty()) {
            assert_eq!(rules.of(&range), drawn.iter().find(|rule| rule.range.encloses(&range)), "seed {seed}");
        }
    }
}
