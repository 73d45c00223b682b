//! No setting allows an entry or an append that the transport drops.

use bytes::Bytes;
use store::StoreConfig;
use types::limits::MAX_APPEND_BYTES;
use types::{ColumnFamily, RequestError};

use crate::support::{Cluster, pairs};

fn boundless() -> StoreConfig {
    let mut config = StoreConfig::default();
    (config.region.max_entry_bytes, config.region.max_message_bytes) = (1 << 30, 1 << 30);
    config
}

#[test]
fn entries_and_appends_fit_the_transport_under_any_settings() {
    let mut cluster = Cluster::with_config(3, 1, boundless());
    cluster.elect_all();
    cluster.put_all(&pairs(1, "first"));
    let leader = cluster.leader(cluster.regions[0].id).unwrap();
    let value = Bytes::from(vec![0; 4 << 20]);
    let write = |values: u8| {
        let puts = (0..values).map(|key| apply::build::put(ColumnFamily::Default, vec![b'a', key], value.clone()));
        cluster.write(leader, "a", apply::build::batch(puts.collect()))
    };
    // The last two are proposed in one round, and are too large together.
    let (too_large, _fitting) = (write(9), [write(5), write(4)]);
    cluster.work();
    let refusal = too_large.lock().unwrap().take();
    assert!(
        matches!(refusal, Some(Err(RequestError::EntryTooLarge { limit, .. })) if limit == MAX_APPEND_BYTES as u64)
    );
    let sizes =
        Vec::from_iter(cluster.network.take().iter().map(|message| region::entries_bytes(&message.raft.entries)));
    assert!(sizes.iter().all(|bytes| *bytes <= MAX_APPEND_BYTES as u64), "{sizes:?}");
    assert!(sizes.iter().sum::<u64>() > MAX_APPEND_BYTES as u64, "{sizes:?}");
}

#[test]
fn a_lowered_setting_is_named() {
    assert_eq!(StoreConfig::default().fit_to_transport(), None);
    let warning = boundless().fit_to_transport().unwrap();
    assert!(warning.contains("max-entry-bytes is 1073741824") && warning.contains("33553408 is used"), "{warning}");
}
