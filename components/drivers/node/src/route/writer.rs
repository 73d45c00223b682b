//! The operations of an embedded store that change data or regions.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use proto::log::{Command, Guard, Operation as KeyOperation};
use routes::{RangeWalk, Seek};
use types::reserved::RESERVED_KEY;
use types::{ColumnFamily, CommandOutput, KeyRange, RegionDescriptor, RegionId, Responder, StoreId};

use super::operation::Operation;
use super::routing::{OnUnknown, Routing, invalid, unexpected};
use crate::error::Error;
use crate::serve::request::{RegionRequest, RegionResponse};

/// Most keys at which one region is cut at once: the store cuts at more, this keeps each step short.
const KEYS_PER_SPLIT: usize = 64;

/// How a compare-and-swap ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swap {
    /// Whether the value was the expected one, and was swapped.
    pub swapped: bool,
    /// The value before.
    pub previous: Option<Bytes>,
}

/// Puts, deletes and delete-ranges that happen together.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    operations: Vec<KeyOperation>,
}

impl WriteBatch {
    /// A batch without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key's value.
    #[must_use]
    pub fn put(mut self, family: ColumnFamily, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.operations.push(apply::build::put(family, key, value));
        self
    }

    /// Removes a key.
    #[must_use]
    pub fn delete(mut self, family: ColumnFamily, key: impl Into<Bytes>) -> Self {
        self.operations.push(apply::build::delete(family, key));
        self
    }

    /// Removes the keys of a range.
    #[must_use]
    pub fn delete_range(mut self, family: ColumnFamily, range: KeyRange) -> Self {
        self.operations.push(apply::build::delete_range(family, range));
        self
    }
}

/// The writes of an embedded store.
#[derive(Clone)]
pub struct Writer {
    routing: Arc<Routing>,
}

impl Writer {
    pub(crate) fn new(routing: &Routing) -> Self {
        Self { routing: Arc::new(routing.clone()) }
    }

    /// Sets a key's value in column family `default`.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation<()> {
        let key = key.into();
        let operation = apply::build::put(ColumnFamily::Default, key.clone(), value);
        self.write(key, operation)
    }

    /// Removes a key from column family `default`.
    pub fn delete(&self, key: impl Into<Bytes>) -> Operation<()> {
        let key = key.into();
        let operation = apply::build::delete(ColumnFamily::Default, key.clone());
        self.write(key, operation)
    }

    /// Applies a batch atomically. All of its keys must lie in one region.
    pub fn batch(&self, batch: WriteBatch) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move { propose(&routing, apply::build::batch(batch.operations)).await.map(drop) })
    }

    /// Applies operations atomically if all guards hold. All keys must lie in one region. `ttls_ms` is empty, or has
    /// the time to live of each put.
    pub fn guarded(&self, guards: Vec<Guard>, operations: Vec<KeyOperation>, ttls_ms: Vec<u64>) -> Operation<()> {
        let applied = self.command(apply::build::with_ttls(apply::build::guarded(guards.clone(), operations), ttls_ms));
        Operation::new(async move {
            match applied.await? {
                CommandOutput::Written => Ok(()),
                CommandOutput::GuardFailed { guard, found } if (guard as usize) < guards.len() => {
                    Err(Error::GuardFailed { key: guards[guard as usize].key.clone(), found })
                }
                other => Err(unexpected(&RegionResponse::Written(other))),
            }
        })
    }

    /// Applies any command of the log. All of its keys must lie in one region.
    pub fn command(&self, command: Command) -> Operation<CommandOutput> {
        let routing = self.routing.clone();
        Operation::new(async move { propose(&routing, command).await })
    }

    /// Sets a key to `value` if its value is `expected`. `None` stands for no value.
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Operation<Swap> {
        let key = key.into();
        let command = apply::build::compare_and_swap(ColumnFamily::Default, key.clone(), expected, value);
        self.swap(key, RegionRequest::Write(command))
    }

    /// The same for the [counter of ids](crate::members::ids).
    pub fn swap_counter(&self, expected: Option<Bytes>, value: Bytes) -> Operation<Swap> {
        self.swap(RESERVED_KEY, RegionRequest::SwapReserved { expected, value })
    }

    fn swap(&self, key: Bytes, request: RegionRequest) -> Operation<Swap> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let build = |_: &RegionDescriptor| Ok(request.clone());
            match routing.request(Seek::At(&key), routing.deadline(), OnUnknown::Report, build).await? {
                (_, RegionResponse::Written(CommandOutput::Compared { swapped, previous })) => {
                    Ok(Swap { swapped, previous })
                }
                (_, other) => Err(unexpected(&other)),
            }
        })
    }

    /// Removes the keys of a range, region by region.
    pub fn delete_range(&self, family: ColumnFamily, range: KeyRange) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let deadline = routing.deadline();
            let mut walk = RangeWalk::new(range, false);
            while let Some(seek) = walk.seek() {
                let build = |region: &RegionDescriptor| {
                    let delete = apply::build::delete_range(family, walk.piece(&region.range));
                    Ok(RegionRequest::Write(apply::build::batch(vec![delete])))
                };
                let (region, response) = routing.request(seek, deadline, OnUnknown::Report, build).await?;
                expect_written(response)?;
                walk.advance(&region.range, None);
            }
            Ok(())
        })
    }

    /// Splits regions, so that one begins at each of the keys. May be repeated.
    pub fn split<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> Operation<()> {
        let routing = self.routing.clone();
        let mut left = BTreeSet::from_iter(keys.into_iter().map(Into::into));
        Operation::new(async move {
            let deadline = routing.deadline();
            // The key space begins at the empty key, and so does a region.
            left.remove(&Bytes::new());
            while let Some(first) = left.first().cloned() {
                let chosen = |region: &RegionDescriptor| -> Vec<Bytes> {
                    let inside = left.iter().filter(|key| region.range.contains(key));
                    inside.take(KEYS_PER_SPLIT).cloned().collect()
                };
                let build = |region: &RegionDescriptor| Ok(RegionRequest::Split { keys: chosen(region) });
                let (region, response) =
                    routing.request(Seek::At(&first), deadline, OnUnknown::RetryChange, build).await?;
                let RegionResponse::Split(_) = response else { return Err(unexpected(&response)) };
                for key in chosen(&region) {
                    left.remove(&key);
                }
            }
            Ok(())
        })
    }

    /// Moves the peers of all regions from store `from` to store `to`. Each region has the whole timeout. May be
    /// repeated.
    pub fn replace(&self, from: StoreId, to: StoreId) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let mut walk = RangeWalk::new(KeyRange::all(), false);
            while let Some(seek) = walk.seek() {
                let build = |_: &RegionDescriptor| Ok(RegionRequest::Replace { from, to });
                let (_, response) = routing.request(seek, routing.deadline(), OnUnknown::RetryChange, build).await?;
                let RegionResponse::Replaced(region) = response else { return Err(unexpected(&response)) };
                // The answer has the range of the region after the change. A part that was split off before is still to
                // do.
                if seek.fits(&region.range) {
                    walk.advance(&region.range, None);
                }
            }
            Ok(())
        })
    }

    /// Makes another member lead a region. Only at the member that leads it.
    pub fn transfer_leader(&self, region: RegionId, to: StoreId) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let (sender, receiver) = futures::channel::oneshot::channel();
            let responder = Responder::new(move |result| {
                // The caller may have dropped the operation.
                let _ = sender.send(result);
            });
            routing.store.transfer_leader(region, to, responder);
            let gone = |_| Error::Undetermined("the store is gone".to_owned());
            receiver.await.map_err(gone)?.map_err(Error::Refused)
        })
    }

    fn write(&self, key: Bytes, operation: KeyOperation) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let command = apply::build::batch(vec![operation]);
            let build = |_: &RegionDescriptor| Ok(RegionRequest::Write(command.clone()));
            expect_written(routing.request(Seek::At(&key), routing.deadline(), OnUnknown::Report, build).await?.1)
        })
    }
}

async fn propose(routing: &Routing, mut command: Command) -> Result<CommandOutput, Error> {
    apply::spare_reserved(&mut command);
    let keys = apply::check_command(&command).map_err(invalid)?;
    let build = |region: &RegionDescriptor| {
        check_enclosed(routing, region, &keys)?;
        Ok(RegionRequest::Write(command.clone()))
    };
    match routing.request(Seek::At(&keys.start), routing.deadline(), OnUnknown::Report, build).await? {
        (_, RegionResponse::Written(output)) => Ok(output),
        (_, other) => Err(unexpected(&other)),
    }
}

fn check_enclosed(routing: &Routing, region: &RegionDescriptor, keys: &KeyRange) -> Result<(), Error> {
    if region.range.encloses(keys) {
        return Ok(());
    }
    let border = region.range.end.clone();
    let second = routing.store.region_at(&border).map_or(0, |view| view.descriptor.id.0);
    let key = types::range::HexKey(&border).to_string();
    Err(Error::AcrossRegions { first: region.id.0, second, key })
}

fn expect_written(response: RegionResponse) -> Result<(), Error> {
    match response {
        RegionResponse::Written(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}
