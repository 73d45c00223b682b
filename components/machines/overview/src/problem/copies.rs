//! What problems say about the copies of replicas that are under way.

use crate::answers::{Copies, Region, RoundedBytes};
use crate::poll::Poll;

fn all(poll: &Poll) -> impl Iterator<Item = &Copies> + Clone {
    poll.stores.iter().filter_map(|store| store.status.copies.as_ref())
}

/// The bytes that have yet to travel in each copy of a region.
fn left_bytes(poll: &Poll, region: &Region) -> impl Iterator<Item = u64> {
    all(poll).filter_map(|copies| copies.left_bytes.get(&region.id).copied())
}

/// Whether a region is being copied to a store.
pub(super) fn is_under_way(poll: &Poll, region: &Region) -> bool {
    left_bytes(poll, region).next().is_some()
}

/// The MiB that have yet to travel until a region has so many new replicas. Each replica adds one, so that the number
/// also falls with an empty region.
pub(super) fn left_mib(poll: &Poll, region: &Region, replicas: usize) -> u64 {
    let begun = left_bytes(poll, region).map(|bytes| bytes >> 20);
    begun.chain(std::iter::repeat(region.approximate_size)).take(replicas).map(|mib| mib + 1).sum()
}

/// Sentences about the rate and the timeouts of copies, each after a space. Without copies the result is empty.
pub(super) fn sentences(poll: &Poll) -> String {
    let busy = all(poll).filter(|copies| !copies.left_bytes.is_empty());
    let rate = busy.clone().map(|copies| copies.bytes_per_second).sum::<Option<u64>>();
    let at_rate = rate.map_or(String::new(), |rate| {
        format!(
            " at {} a second: the links, the disks and server.snap-io-max-bytes-per-sec set this rate",
            RoundedBytes(rate)
        )
    });
    let under_way = match busy.map(|copies| copies.left_bytes.len()).sum::<usize>() {
        0 => String::new(),
        1 => format!(" One copy is under way{at_rate}."),
        count => format!(" {count} copies are under way{at_rate}."),
    };
    let cause = "in the last hour, without progress for schedule.slow-step-timeout: the leaders' logs say why";
    match all(poll).map(|copies| copies.timed_out).sum::<u64>() {
        0 => under_way,
        1 => format!("{under_way} One copy has timed out {cause}."),
        count => format!("{under_way} {count} copies have timed out {cause}."),
    }
}
