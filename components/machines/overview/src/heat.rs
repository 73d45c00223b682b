//! Where in the key space the load is, in a size that does not depend on the number of regions.
//!
//! The coordinator sums its regions up as a [`Column`]. A [`HeatMap`] puts the columns of many moments side by side.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::activity::{name_of, prefix_of};
use crate::answers::HexBytes;

/// Most bands of a column, and most rows of a map.
pub const MAX_BANDS: usize = 256;

/// Most bytes of all keys of a column. Long keys make fewer bands.
const MAX_KEY_BYTES: usize = 16 << 10;

/// With more regions than this, even the hottest one shares its band.
const MAX_PARTS: u64 = 128 << 10;

/// Neighbouring regions, up to the next band's key. Keys without a known region are a band of no regions.
///
/// Each figure is the highest among the regions: a sum or a mean would hide one hot region among a thousand others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Band {
    /// The first key.
    pub start_key: HexBytes,
    /// The number of regions.
    pub regions: u64,
    /// Reads in a second. A request counts 1, and 1 more for each 4 KiB.
    pub reads: u64,
    /// Writes in a second, counted in the same way.
    pub writes: u64,
    /// The size.
    pub bytes: u64,
}

impl Band {
    /// A band without regions.
    pub fn empty(start: Bytes) -> Self {
        Self { start_key: HexBytes(start), ..Self::default() }
    }

    fn add(&mut self, other: &Self, combine: fn(u64, u64) -> u64) {
        self.regions = self.regions.saturating_add(other.regions);
        self.reads = combine(self.reads, other.reads);
        self.writes = combine(self.writes, other.writes);
        self.bytes = combine(self.bytes, other.bytes);
    }

    /// The sum of its shares of the four figures.
    fn weight(&self, all: &Self) -> f64 {
        let share = |part: u64, all: u64| part as f64 / all.max(1) as f64;
        share(self.regions, all.regions)
            + share(self.reads, all.reads)
            + share(self.writes, all.writes)
            + share(self.bytes, all.bytes)
    }

    fn figure(&self, measure: Measure) -> u64 {
        match measure {
            Measure::Reads => self.reads,
            Measure::Writes => self.writes,
            Measure::Size => self.bytes,
        }
    }
}

/// The key space at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Column {
    /// By key, from the empty key on.
    pub bands: Vec<Band>,
}

impl Column {
    /// Joins neighbours until the column is within its bounds. Busy and large parts stay alone for longest.
    pub fn new(mut bands: Vec<Band>) -> Self {
        if bands.len() > MAX_BANDS {
            bands = join(bands, MAX_BANDS);
        }
        while bands.len() > 1 && bands.iter().map(|band| band.start_key.0.len()).sum::<usize>() > MAX_KEY_BYTES {
            let fewer = bands.len() - 1;
            bands = join(bands, fewer);
        }
        bands.shrink_to_fit();
        Self { bands }
    }

    /// The band with this key.
    pub fn band_at(&self, key: &[u8]) -> Option<&Band> {
        self.bands[..self.bands.partition_point(|band| band.start_key.0 <= key)].last()
    }

    /// For each row, the highest figure of the bands that share a key with the row.
    fn cells(&self, keys: &[HexBytes], measure: Measure) -> Vec<u64> {
        let mut cells = vec![0; keys.len()];
        for (nth, band) in self.bands.iter().enumerate() {
            let first = keys.partition_point(|key| key.0 <= band.start_key.0).saturating_sub(1);
            let next = self.bands.get(nth + 1);
            let end = next.map_or(keys.len(), |next| keys.partition_point(|key| key.0 < next.start_key.0));
            for cell in &mut cells[first..end.max(first)] {
                *cell = band.figure(measure).max(*cell);
            }
        }
        cells
    }
}

/// Makes a column of regions that come one by one, in bounded memory.
#[derive(Debug)]
pub struct ColumnBuilder {
    parts: Vec<Band>,
    regions_per_part: u64,
}

impl ColumnBuilder {
    /// For about so many regions.
    pub fn new(regions: u64) -> Self {
        Self { parts: Vec::new(), regions_per_part: regions.div_ceil(MAX_PARTS) }
    }

    /// Takes the next region, or the next gap.
    pub fn push(&mut self, band: Band) {
        match self.parts.last_mut() {
            Some(last) if last.regions.max(1) < self.regions_per_part => last.add(&band, u64::max),
            _ => self.parts.push(band),
        }
    }

    /// The column.
    pub fn finish(self) -> Column {
        Column::new(self.parts)
    }
}

/// At most `most` bands of about the same weight.
fn join(parts: Vec<Band>, most: usize) -> Vec<Band> {
    let mut all = Band::default();
    parts.iter().for_each(|part| all.add(part, u64::saturating_add));
    // Any two neighbours of the result weigh more than this, so the last keys get their share of the bands too.
    let heaviest = 2.0 * all.weight(&all) / most as f64;
    let mut bands = Vec::<Band>::new();
    let mut weight = 0.0;
    for part in parts {
        weight += part.weight(&all);
        let is_full = bands.len() == most;
        if let Some(last) = bands.last_mut().filter(|_| is_full || weight <= heaviest) {
            last.add(&part, u64::max);
        } else {
            weight = part.weight(&all);
            bands.push(part);
        }
    }
    bands
}

/// A figure of a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Measure {
    /// Reads in a second.
    Reads,
    /// Writes in a second.
    #[default]
    Writes,
    /// Its size.
    Size,
}

/// One measure over keys and time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HeatMap {
    /// The first key of each row.
    pub keys: Vec<HexBytes>,
    /// For each moment that is known, and each row: the highest figure of a region there.
    pub columns: Vec<Option<Vec<u64>>>,
}

impl HeatMap {
    /// For each row, the name of its first key's prefix, if that key has one.
    pub fn names(&self) -> Vec<Option<String>> {
        let prefixes = self.keys.iter().map(|key| prefix_of(&key.0));
        prefixes.map(|prefix| (!prefix.is_empty()).then(|| name_of(prefix))).collect()
    }

    /// The rows are the same for all moments, although regions split and merge.
    pub fn new(columns: &[Option<&Column>], measure: Measure) -> Self {
        let mut sums: BTreeMap<&Bytes, Band> = BTreeMap::new();
        for band in columns.iter().flatten().flat_map(|column| &column.bands) {
            sums.entry(&band.start_key.0)
                .and_modify(|sum| sum.add(band, u64::saturating_add))
                .or_insert_with(|| band.clone());
        }
        let rows = Column::new(sums.into_values().collect());
        let keys: Vec<HexBytes> = rows.bands.into_iter().map(|row| row.start_key).collect();
        let columns = columns.iter().map(|column| column.map(|column| column.cells(&keys, measure))).collect();
        Self { keys, columns }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn region(start: impl Into<Bytes>, writes: u64) -> Band {
        Band { regions: 1, reads: 3, writes, bytes: 100, ..Band::empty(start.into()) }
    }

    fn key(nth: u64, bytes: usize) -> String {
        if nth == 0 { String::new() } else { format!("{nth:0bytes$}") }
    }

    fn column(regions: u64, key_bytes: usize, hot: u64) -> Column {
        Column::new((0..regions).map(|nth| region(key(nth, key_bytes), if nth == hot { 9000 } else { 1 })).collect())
    }

    #[test]
    fn a_row_is_named_by_the_prefix_of_its_first_key() {
        let keys = ["", "\x02stock\0a", "`", "etcd/k//app/a"].map(|key| HexBytes(Bytes::from(key)));
        let names = HeatMap { keys: keys.into(), columns: Vec::new() }.names();
        assert_eq!(names, [None, Some("table stock".to_owned()), None, Some("etcd /app/".to_owned())]);
    }

    #[test]
    fn a_hot_region_among_100_000_keeps_its_keys() {
        let before = column(100_000, 6, 12_345);
        let after = column(100_000, 6, 99_000);
        assert!((100..=MAX_BANDS).contains(&before.bands.len()));
        assert!(before.bands.contains(&region("012345", 9000)));
        assert_eq!(before.bands.iter().map(|band| band.regions).sum::<u64>(), 100_000);
        let map = HeatMap::new(&[Some(&before), Some(&after)], Measure::Writes);
        for (cells, hot) in map.columns.iter().flatten().zip([12_345, 99_000]) {
            let rows: Vec<usize> = (0..cells.len()).filter(|row| cells[*row] != 1).collect();
            assert_eq!((rows.len(), cells[rows[0]]), (1, 9000));
            assert!(map.keys[rows[0]].0 <= key(hot, 6) && map.keys[rows[0] + 1].0 > key(hot, 6));
        }
    }

    #[test]
    fn a_short_burst_shows_in_a_row_of_many_regions() {
        let columns: Vec<Column> = (0..200).map(|moment| column(1000, 6, moment * 5)).collect();
        let map = HeatMap::new(&columns.iter().map(Some).collect::<Vec<_>>(), Measure::Writes);
        assert!(map.keys.len() <= MAX_BANDS);
        assert!(map.columns.iter().all(|cells| cells.as_ref().unwrap().contains(&9000)));
    }

    #[test]
    fn a_builder_does_not_keep_every_region() {
        let mut builder = ColumnBuilder::new(10 * MAX_PARTS);
        (0..1000).for_each(|nth| builder.push(region(key(nth, 3), nth)));
        assert_eq!((builder.parts.len(), builder.parts[1].writes), (100, 19));
    }

    #[test]
    fn long_keys_make_fewer_bands() {
        for key_bytes in [200, 4000, 20_000] {
            let bands = column(300, key_bytes, 7).bands;
            assert!(bands.iter().map(|band| band.start_key.0.len()).sum::<usize>() <= MAX_KEY_BYTES);
            assert_eq!(bands.iter().map(|band| band.regions).sum::<u64>(), 300);
            assert_eq!(bands.iter().map(|band| band.writes).max(), Some(9000));
        }
    }

    #[test]
    fn rows_outlast_splits_and_merges() {
        let before = Column::new(vec![region("", 5), region("m", 70)]);
        let after = Column::new(vec![region("", 6), region("t", 80)]);
        let map = |measure| HeatMap::new(&[Some(&before), None, Some(&after)], measure);
        assert_eq!(map(Measure::Writes).keys, ["", "m", "t"].map(|key| HexBytes(key.into())));
        assert_eq!(map(Measure::Writes).columns, [Some(vec![5, 70, 70]), None, Some(vec![6, 6, 80])]);
        assert_eq!(map(Measure::Reads).columns[0], Some(vec![3; 3]));
        assert_eq!(map(Measure::Size).columns[0], Some(vec![100; 3]));
    }
}
