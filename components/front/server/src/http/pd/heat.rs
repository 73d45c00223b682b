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
use placement::{Rates, RegionInfo, Sample};
use services::pd::bridge::Bridge;
use tokio::sync::Mutex;
use types::Instant;

use super::HttpError;
use super::regions::walk;

/// A column serves all processes for so long. Busy regions report no more often.
const FRESH: Duration = Duration::from_secs(10);

/// How long rates count after two more reports were due. A region without a leader sends none.
const OVERDUE: Duration = Duration::from_secs(60);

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
        _ => last.insert((column(&bridge, Borders::of(kind), now).await?, now)),
    };
    Ok(Json(column.clone()))
}

async fn column(bridge: &Bridge, borders: Borders, now: Instant) -> Result<Column, CoordinatorError> {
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
        let Rates { reads, writes } = rates(info.report.sample, info.heard.map_or(Duration::MAX, |at| now.since(at)));
        let reads = reads.into();
        let writes = writes.into();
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

fn rates(sample: Option<Sample>, age: Duration) -> Rates {
    let is_current = |sample: &Sample| age <= 2 * Duration::from_secs(sample.seconds.into()) + OVERDUE;
    sample.filter(is_current).unwrap_or_default().rates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_region_cools_down() {
        let sample = Some(Sample { rates: Rates { reads: 500, writes: 0 }, seconds: 10 });
        assert_eq!([80, 81].map(|age| rates(sample, Duration::from_secs(age)).reads), [500, 0]);
    }
}
