//! Settings that are not written, and follow from one that is.

use super::RaftstoreConfig;
use super::raftstore::MIN_SPLIT_KEYS;

/// TiKV expects so many keys in a MiB.
const KEYS_PER_MIB: u128 = 10_000;

/// Under which name a setting is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Ours,
    Tikv,
}

/// Fills in the settings of `[raftstore]` for which `written` gives no name.
///
/// A key of TiKV has the consequences that it has there. A key of ours moves another setting only when the default of
/// that setting would be refused, so files of earlier releases keep their meaning.
pub(super) fn complete(config: &mut RaftstoreConfig, written: impl Fn(&str) -> Option<Name>) {
    let is_open = |key| written(key).is_none();
    let is_tikvs = |key| written(key) == Some(Name::Tikv);
    let size_is_tikvs = is_tikvs("region-split-size");
    if size_is_tikvs && is_open("region-split-check-diff") {
        config.region_split_check_diff = (config.region_split_size / 16).max(1);
    }
    if size_is_tikvs && is_open("region-split-keys") {
        let keys = (u128::from(config.region_split_size) * KEYS_PER_MIB) >> 20;
        config.region_split_keys = u64::try_from(keys).unwrap_or(u64::MAX).max(MIN_SPLIT_KEYS);
        // Earlier releases took a bound of keys that the derived number would now exceed.
        if !is_open("region-max-keys") && (1..=config.region_split_keys).contains(&config.region_max_keys) {
            config.region_split_keys = (config.region_max_keys / 3 * 2).max(MIN_SPLIT_KEYS);
        }
    }
    let keys_are_tikvs = is_tikvs("region-split-keys") || (size_is_tikvs && is_open("region-split-keys"));
    for (key, most, part, part_is_tikvs) in [
        ("region-max-size", &mut config.region_max_size, config.region_split_size, size_is_tikvs),
        ("region-max-keys", &mut config.region_max_keys, config.region_split_keys, keys_are_tikvs),
    ] {
        match written(key) {
            None if part_is_tikvs || *most <= part => *most = (part / 2 * 3).min(i64::MAX.unsigned_abs()),
            // TiKV lets the two be equal. Here a part must be smaller than the region that is cut.
            Some(Name::Tikv) if *most == part => *most = part.saturating_add(1),
            _ => {}
        }
    }
    let least = config.election_ticks.saturating_mul(2);
    for (key, ticks) in [("newcomer-ticks", &mut config.newcomer_ticks), ("stale-ticks", &mut config.stale_ticks)] {
        if is_open(key) {
            *ticks = least.max(*ticks);
        }
    }
}
