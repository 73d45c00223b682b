//! The load of the key space at this moment. Each process asks for it regularly, and keeps the history for its status
//! page.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use bytes::Bytes;
use client::admin::Borders;
use metadata::CoordinatorError;
use overview::heat::{Band, Column, ColumnBuilder};
use placement::{RegionInfo, Sample};
use services::pd::bridge::Bridge;
use tokio::sync::Mutex;
use types::Instant;

use super::HttpError;
use super::regions::walk;

/// A column serves all processes for so long. Busy regions report no more often.
const FRESH: Duration = Duration::from_secs(10);

/// How long rates count after two more reports were due. A region without a leader sends none.
const OVERDUE: Duration = Duration::from_secs(60);

/// A region that has split has no rates yet. If it is under load, its leader reports them within this time.
const FIRST_RATES: Duration = Duration::from_secs(20);

/// The last column, and its time.
pub(super) type Last = Arc<Mutex<Option<(Column, Instant)>>>;

pub(super) async fn show(
    State(bridge): State<Bridge>,
    Extension(last): Extension<Last>,
) -> Result<Json<Column>, HttpError> {
    let mut last = last.lock().await;
    let (kind, now) = bridge.query(|view| Ok((view.kind(), view.now()))).await?;
    let (column, _) = match &*last {
        Some(known @ (_, made)) if now.since(*made) < FRESH => known,
        _ => {
            let before = last.as_ref().filter(|(_, made)| now.since(*made) < OVERDUE).map(|(column, _)| column);
            let column = column(&bridge, Borders::of(kind), before, now).await?;
            last.insert((column, now))
        }
    };
    Ok(Json(column.clone()))
}

async fn column(
    bridge: &Bridge,
    borders: Borders,
    before: Option<&Column>,
    now: Instant,
) -> Result<Column, CoordinatorError> {
    let regions = bridge.query(|view| Ok(view.region_counts().known)).await?;
    let mut bands = ColumnBuilder::new(regions as u64);
    let mut covered = Bytes::new();
    let mut add = |info: RegionInfo| {
        let range = &info.descriptor().range;
        let mut start = std::mem::replace(&mut covered, range.end.clone());
        // A region begins before `start` when it has merged between two pages of the walk.
        if start < range.start {
            bands.push(Band::empty(std::mem::replace(&mut start, range.start.clone())));
        }
        let age = info.heard.map_or(Duration::MAX, |at| now.since(at));
        let earlier = || before?.band_at(&borders.plain(start.clone()));
        let (reads, writes) = rates(info.report.sample, age, earlier);
        let bytes = info.report.bytes();
        bands.push(Band { regions: 1, reads, writes, bytes, ..Band::empty(start) });
    };
    walk(bridge, |page| page.into_iter().for_each(&mut add)).await?;
    if !covered.is_empty() {
        bands.push(Band::empty(covered));
    }
    let mut column = bands.finish();
    for band in &mut column.bands {
        band.start_key.0 = borders.plain(band.start_key.0.clone());
    }
    Ok(column)
}

/// The reads and writes of a region whose last report has this age. Until a region has rates of its own, it keeps those
/// of its keys in the column before. Otherwise each split would leave a gap in the map.
fn rates<'a>(sample: Option<Sample>, age: Duration, earlier: impl FnOnce() -> Option<&'a Band>) -> (u64, u64) {
    match sample {
        Some(Sample { rates, seconds }) if age <= 2 * Duration::from_secs(seconds.into()) + OVERDUE => {
            (rates.reads.into(), rates.writes.into())
        }
        None if age <= FIRST_RATES => earlier().map_or((0, 0), |band| (band.reads, band.writes)),
        _ => (0, 0),
    }
}

#[cfg(test)]
mod tests {
    use placement::Rates;

    use super::*;

    #[test]
    fn a_silent_region_cools_down() {
        let sample = Some(Sample { rates: Rates { reads: 500, writes: 0 }, seconds: 10 });
        assert_eq!([80, 81].map(|age| rates(sample, Duration::from_secs(age), || None).0), [500, 0]);
    }

    #[test]
    fn the_parts_of_a_split_keep_its_rates_until_their_own_ones_are_due() {
        let band = |start: &'static str, reads| Band { reads, writes: 7, ..Band::empty(start.into()) };
        let before = Column::new(vec![band("", 1), band("g", 500), band("p", 2)]);
        let of_part =
            |sample, start: &str, age| rates(sample, Duration::from_secs(age), || before.band_at(start.as_bytes()));
        assert_eq!(["g", "k", "p"].map(|start| of_part(None, start, 20)), [(500, 7), (500, 7), (2, 7)]);
        assert_eq!(of_part(None, "k", 21), (0, 0), "a part under load would have reported");
        assert_eq!(of_part(Some(Sample::default()), "k", 0), (0, 0), "measured rates go first");
    }
}
