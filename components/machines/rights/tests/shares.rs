//! No user can hold all of a bound (J19).

use std::sync::Arc;

use rights::{Denial, Share, Shares};
use types::seed::Rng;

use crate::support::pick;

fn take_all(shares: &Shares, user: Option<&str>) -> Vec<Share> {
    let user = user.map(Arc::from);
    std::iter::from_fn(|| shares.take(user.as_ref(), 1).ok()).collect()
}

#[test]
fn each_user_gets_half_of_the_rest_and_root_the_last_eighth() {
    let shares = Shares::new("watches", 1024);
    let held = [Some("shop"), Some("blog"), Some("wiki"), Some("late"), None].map(|user| take_all(&shares, user));
    assert_eq!(held.each_ref().map(Vec::len), [512, 256, 128, 0, 128]);
    assert_eq!(shares.take(None, 1).err(), Some(Denial::Full));
    let Some(Denial::Share(sentence)) = shares.take(Some(&"shop".into()), 1).err() else { panic!("no denial") };
    assert!(sentence.contains(r#""shop" has its share of the watches: it holds 512 of 1024"#), "{sentence}");
    let largest = &shares.holdings()[0];
    assert!(largest.user == "shop" && (largest.held, largest.share) == (512, 512) && largest.is_near());
    drop(held);
    assert!(shares.holdings().is_empty() && take_all(&shares, None).len() == 1024);
}

#[test]
fn two_users_that_leak_leave_room_for_a_third() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let shares = Shares::new("watches", 64 + rng.below(1000) as usize);
        let mut held = Vec::new();
        for _ in 0..2000 {
            held.extend(shares.take(Some(&pick(&mut rng, &["shop", "blog"]).into()), 1 + rng.below(3) as usize));
            if rng.one_in(4) && !held.is_empty() {
                held.swap_remove(rng.below(held.len() as u64) as usize);
            }
        }
        assert!(take_all(&shares, Some("wiki")).len() >= shares.most() / 10, "seed {seed}");
    }
}

#[test]
fn an_excess_from_other_servers_takes_nothing_from_other_users() {
    let shares = Shares::new("leases", 100);
    take_all(&shares, Some("shop")).into_iter().for_each(Share::keep);
    assert!(take_all(&shares, Some("shop")).is_empty());
    shares.recount([("shop".into(), 150)].into(), 10);
    assert_eq!([Some("shop"), Some("blog")].map(|user| take_all(&shares, user).len()), [0, 20]);
    shares.recount([("shop".into(), 5)].into(), 0);
    assert_eq!(take_all(&shares, Some("shop")).len(), 45);
}
