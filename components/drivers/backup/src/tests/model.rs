//! A raw cluster in memory, with small pages and the faults that a test asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::executor::block_on;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use proto::backup::{self, Export, Moment, Page};
use types::reserved::is_reserved;
use types::seed::Rng;
use types::{ClusterId, ColumnFamily, Instant, KeyRange};

use crate::cluster::{behind_key, with_ends};
use crate::create::create_with;
use crate::error::Result;
use crate::{
    Backup, BackupOptions, Batch, ClusterAccess, Contents, Failure, MemoryFolder, Pair, Regions, RestoreOptions, Run,
    Scratch, Served, Stored,
};

const PAGE_PAIRS: usize = 3;
const CHUNK_BYTES: usize = 64;

pub(super) type Data = BTreeMap<(ColumnFamily, Bytes), Bytes>;

#[derive(Clone, Default)]
pub(super) struct Model(Arc<Mutex<State>>);

#[derive(Default)]
pub(super) struct State {
    pub(super) data: Data,
    /// The ends of keys of `default`. No key is deleted by its end, and exports show the present ends.
    pub(super) ends: BTreeMap<Bytes, u64>,
    /// The time of day; `None` without TTL.
    pub(super) now_ms: Option<u64>,
    pub(super) borders: BTreeSet<Bytes>,
    /// The snapshots of exports, by their index.
    pub(super) moments: Vec<Option<(KeyRange, Data)>>,
    /// So many of the next writes stay under way, and end with an unknown outcome.
    pub(super) delays: usize,
    late: Vec<Write>,
    pub(super) writes: usize,
    pub(super) written_pairs: usize,
    /// The pairs in the pages of exports.
    pub(super) read_pairs: usize,
    /// The most pairs of one write.
    pub(super) entry_pairs: Option<usize>,
    /// Spoils each page of an export.
    pub(super) spoil: Option<fn(&mut Page)>,
    pub(super) now: Instant,
    /// Runs before each request, and may fail it.
    pub(super) hook: Option<Hook>,
}

type Hook = Box<dyn FnMut(&mut State) -> Option<Failure> + Send>;

struct Write {
    region: KeyRange,
    family: ColumnFamily,
    pairs: Vec<Pair>,
    ends_ms: Vec<u64>,
    is_delete: bool,
}

impl State {
    fn region(&self, key: &Bytes) -> KeyRange {
        let start = self.borders.iter().rfind(|border| *border <= key);
        let end = self.borders.iter().find(|border| *border > key);
        KeyRange::new(start.cloned().unwrap_or_default(), end.cloned().unwrap_or_default())
    }

    /// As in apply, a write needs the region as its client knew it.
    fn apply(&mut self, Write { region, family, pairs, ends_ms, is_delete }: Write) {
        if self.region(&region.start) != region {
            return;
        }
        self.writes += 1;
        self.written_pairs += pairs.len();
        assert!(ends_ms.is_empty() || self.now_ms.is_some());
        for ((key, value), end_ms) in with_ends(pairs, &ends_ms) {
            assert!(region.contains(&key) && !is_reserved(family, &key));
            if end_ms > 0 {
                self.ends.insert(key.clone(), end_ms);
            } else if family == ColumnFamily::Default {
                self.ends.remove(&key);
            }
            if is_delete {
                self.data.remove(&(family, key))
            } else {
                self.data.insert((family, key), value)
            };
        }
    }

    /// The writes that were under way arrive. Returns their number.
    pub(super) fn deliver(&mut self) -> usize {
        std::mem::take(&mut self.late).into_iter().map(|write| self.apply(write)).count()
    }
}

fn page(data: &Data, family: ColumnFamily, range: &KeyRange) -> Vec<Pair> {
    let pairs = data.iter().filter(|((of, key), _)| *of == family && range.contains(key));
    pairs.take(PAGE_PAIRS).map(|((_, key), value)| (key.clone(), value.clone())).collect()
}

impl Model {
    pub(super) fn with(data: Data, borders: &[&'static str]) -> Self {
        let borders = borders.iter().map(|border| Bytes::from(*border)).collect();
        Self(Arc::new(Mutex::new(State { data, borders, ..State::default() })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn data(&self) -> Data {
        self.state().data.clone()
    }

    pub(super) fn cluster(&self) -> ClusterAccess {
        ClusterAccess::new(Arc::new(self.clone()), None)
    }

    pub(super) fn backup_into(&self, folder: &dyn crate::Folder, options: &BackupOptions) -> Result<Contents> {
        let run = Run { id: 0xABC, began_ms: 1_700_000_000_000 };
        block_on(create_with(&self.cluster(), ClusterId(1), folder, options, run, CHUNK_BYTES))
            .map(|backup| backup.contents())
    }

    pub(super) fn backup(&self) -> MemoryFolder {
        let folder = MemoryFolder::default();
        self.backup_into(&folder, &BackupOptions::default()).unwrap();
        folder
    }

    pub(super) fn restore(&self, folder: &MemoryFolder, options: RestoreOptions) -> Result<Contents> {
        block_on(async {
            crate::restore(&self.cluster(), &Backup::open(folder).await?, &MemoryScratch::default(), &options).await
        })
    }

    fn serve<T: Send + 'static>(
        &self,
        serve: impl FnOnce(&mut State) -> std::result::Result<T, Failure>,
    ) -> Served<'_, T> {
        let mut state = self.state();
        let mut hook = state.hook.take();
        let failure = hook.as_mut().and_then(|hook| hook(&mut state));
        state.hook = hook;
        Box::pin(std::future::ready(failure.map_or_else(|| serve(&mut state), Err)))
    }
}

impl Regions for Model {
    fn range_at(&self, key: Bytes) -> Served<'_, KeyRange> {
        self.serve(|state| Ok(state.region(&key)))
    }

    fn export(&self, key: Bytes, export: Export) -> Served<'_, (KeyRange, Page)> {
        self.serve(|state| {
            let region = state.region(&key);
            let at = export.at.unwrap_or_else(|| {
                state.moments.push(Some((region.clone(), state.data.clone())));
                Moment { region_id: 1, index: state.moments.len() as u64 - 1 }
            });
            let is_single = at == Moment::default();
            let kept = || state.moments[at.index as usize].as_ref().map(|(range, data)| (range, data));
            let Some((range, data)) = (if is_single { Some((&region, &state.data)) } else { kept() }) else {
                return Ok((region, Page { is_lost: true, ..Page::default() }));
            };
            let family = ColumnFamily::from_number(export.column_family).unwrap();
            let pairs = page(data, family, &range.intersect(&KeyRange::new(export.start, export.end)));
            let has_more = pairs.len() == PAGE_PAIRS;
            let ends = pairs.iter().map(|(key, _)| state.ends.get(key).copied().unwrap_or(0));
            let ends_ms = ends.filter(|_| family == ColumnFamily::Default && !state.ends.is_empty()).collect();
            let pairs = pairs.into_iter().map(|(key, value)| backup::Pair { key, value }).collect();
            let now_ms = state.now_ms.unwrap_or(0);
            let mut page = Page { at: Some(at), pairs, has_more, ends_ms, now_ms, is_lost: false };
            state.spoil.iter().filter(|_| !is_single).for_each(|spoil| spoil(&mut page));
            state.read_pairs += page.pairs.len();
            Ok((region, page))
        })
    }

    fn scan(&self, family: ColumnFamily, range: KeyRange) -> Served<'_, (Vec<Pair>, Option<KeyRange>)> {
        self.serve(|state| {
            let pairs = page(&state.data, family, &range);
            let rest = pairs.get(PAGE_PAIRS - 1).and_then(|(last, _)| behind_key(&range, last));
            Ok((pairs, rest))
        })
    }

    fn write<'a>(&'a self, batch: Batch<'a>) -> Served<'a, KeyRange> {
        self.serve(|state| {
            let Batch { family, is_delete, .. } = batch;
            let region = state.region(&batch.pairs[0].0);
            let pairs = batch.within(&region).to_vec();
            let write = Write { region: region.clone(), family, pairs, ends_ms: batch.ends_ms.to_vec(), is_delete };
            if state.entry_pairs.is_some_and(|most| write.pairs.len() > most) {
                return Err(Failure::TooLarge("the entry is too large".to_owned()));
            } else if state.delays == 0 {
                state.apply(write);
                return Ok(region);
            }
            state.delays -= 1;
            state.late.push(write);
            Err(Failure::Unknown { region, cause: "the answer is lost".to_owned() })
        })
    }

    fn check_ttl(&self, _: Bytes) -> Served<'_, ()> {
        self.serve(|state| state.now_ms.map(drop).ok_or_else(|| Failure::Refused("ttl is not enabled".to_owned())))
    }

    fn split(&self, border: Bytes) -> Served<'_, ()> {
        self.serve(|state| {
            assert!(!border.is_empty());
            state.borders.insert(border);
            Ok(())
        })
    }

    fn now(&self) -> Instant {
        self.state().now
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        let mut state = self.state();
        state.now = state.now + time;
        Box::pin(async {})
    }
}

/// Counts the bytes that are read.
#[derive(Default)]
pub(super) struct MemoryScratch(pub(super) Mutex<Vec<u8>>, pub(super) Mutex<usize>);

impl Scratch for MemoryScratch {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn append(&self, block: Bytes) -> Stored<'_, u64> {
        let mut file = self.0.lock();
        file.extend_from_slice(&block);
        Box::pin(std::future::ready(Ok((file.len() - block.len()) as u64)))
    }

    fn read(&self, place: u64, bytes: usize) -> Stored<'_, Bytes> {
        *self.1.lock() += bytes;
        Box::pin(std::future::ready(Ok(Bytes::copy_from_slice(&self.0.lock()[place as usize..][..bytes]))))
    }
}

/// Short bytes, among them many that are neighbours or prefixes of each other.
pub(super) fn some_bytes(rng: &mut Rng) -> Bytes {
    (0..rng.below(4)).map(|_| [0, 1, b'a', b'm', 0xFF][rng.below(5) as usize]).collect()
}

pub(super) fn some_model(rng: &mut Rng) -> Model {
    let pair = |rng: &mut Rng| ((ColumnFamily::ALL[rng.below(3) as usize], some_bytes(rng)), some_bytes(rng));
    let data = (0..rng.below(120)).map(|_| pair(rng)).filter(|((family, key), _)| !is_reserved(*family, key)).collect();
    let model = Model::with(data, &[]);
    model.state().borders = (0..rng.below(6)).map(|_| some_bytes(rng)).filter(|border| !border.is_empty()).collect();
    model
}

/// The keys `a00`, `a01` and so on in column family `default`.
pub(super) fn numbered(count: usize, value: &'static str) -> Data {
    (0..count).map(|number| ((ColumnFamily::Default, format!("a{number:02}").into()), value.into())).collect()
}

pub(super) fn replacing() -> RestoreOptions {
    RestoreOptions { replace: true, ..RestoreOptions::default() }
}
