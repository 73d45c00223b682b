//! The requests that are counted. They are made before the count begins.

use bytes::Bytes;
use proto::kvrpcpb::{CommitRequest, GetRequest};
use store::{Query, Scan};
use types::{ClusterKind, ColumnFamily, KeyRange, Timestamp};

use crate::harness::load::{Keys, Load};
use crate::harness::options::Options;
use crate::sides::batched::prewrite;
use crate::sides::stepped::{ORACLE_TIME, Request, Stepped};
use crate::sides::{Write, key, region_and_number};
use crate::targets::requests::{SCAN_KEYS, Work};
use crate::targets::turns::directory;

/// Reads go to so many keys in each region.
const READ_KEYS: u64 = 256;

/// Requests that begin together, each with its region.
type Round = Vec<(usize, Request)>;

/// One count.
pub struct Part {
    pub name: &'static str,
    pub what: &'static str,
    work: Work,
    regions: usize,
    /// So many requests begin together.
    together: usize,
    /// So many requests are counted, behind as many that are not.
    pub requests: usize,
}

const fn part(name: &'static str, what: &'static str, work: Work, requests: usize) -> Part {
    Part { name, what, work, regions: 16, together: 256, requests }
}

pub const PARTS: [Part; 7] = [
    Part { regions: 1024, ..part("many", "a raw put among 256 on 1,024 regions", Work::RawPut, 2048) },
    part("txn-get", "a transactional get", Work::GetFresh, 2048),
    part("few", "a raw put among 256 on 16 regions", Work::RawPut, 2048),
    Part { together: 1, ..part("lone", "a raw put alone", Work::RawPut, 512) },
    part("get", "a raw get", Work::RawGet, 2048),
    part("scan", "a raw scan of 50 keys", Work::RawScan, 512),
    part("txn-2pc", "a two-phase commit of one key among 256", Work::TwoPhases, 1024),
];

impl Part {
    /// Makes the requests on fresh stores.
    pub fn run(&self, options: &Options) -> Result<(), String> {
        let directory = directory(options)?;
        let kind = if self.work.is_raw() { ClusterKind::Raw } else { ClusterKind::TXN };
        let mut cluster = Stepped::open(directory.path(), self.regions, kind)?;
        let load =
            Load { writers: self.together, regions: self.regions, value_bytes: self.work.value_bytes(), rate: None };
        let mut client = Client { keys: Keys::new(load, 0), now: ORACLE_TIME };
        if self.work.reads() {
            for region in 0..self.regions {
                serve(&mut cluster, client.fill(self.work, region))?;
            }
            // A search in a memtable depends on the random heights of its skip list, and a search in a table does not.
            cluster.flush();
        }
        let mut rounds = || (0..self.requests / self.together).flat_map(|_| client.rounds(self)).collect();
        serve(&mut cluster, rounds())?;
        counted_requests(&mut cluster, rounds())
    }
}

/// Callgrind counts while a function of this name runs.
#[inline(never)]
fn counted_requests(cluster: &mut Stepped, rounds: Vec<Round>) -> Result<(), String> {
    std::hint::black_box(serve(cluster, rounds))
}

fn serve(cluster: &mut Stepped, rounds: Vec<Round>) -> Result<(), String> {
    for round in rounds {
        let requests = round.len();
        let succeeded = cluster.serve(round);
        if succeeded != requests {
            return Err(format!("only {succeeded} of {requests} requests have succeeded"));
        }
    }
    Ok(())
}

struct Client {
    keys: Keys,
    now: Timestamp,
}

impl Client {
    /// The keys of a region that reads go to.
    fn fill(&mut self, work: Work, region: usize) -> Vec<Round> {
        let writes = (0..READ_KEYS).map(|number| Write { region, key: key(region, number), ..self.keys.next() });
        if work.is_raw() {
            return vec![writes.map(Request::put).collect()];
        }
        let pairs = writes.map(|write| (write.key, write.value)).collect();
        self.two_phases(vec![(region, pairs)])
    }

    /// The requests that begin together. A two-phase commit takes two rounds.
    fn rounds(&mut self, part: &Part) -> Vec<Round> {
        let drawn: Vec<Write> = (0..part.together).map(|_| self.keys.next()).collect();
        let drawn = drawn.into_iter();
        match part.work {
            Work::RawPut => vec![drawn.map(Request::put).collect()],
            Work::TwoPhases => {
                self.two_phases(drawn.map(|write| (write.region, vec![(write.key, write.value)])).collect())
            }
            work => vec![drawn.map(|write| (write.region, self.read(work, &write.key))).collect()],
        }
    }

    fn read(&mut self, work: Work, drawn: &[u8]) -> Request {
        let (region, number) = region_and_number(drawn);
        let family = ColumnFamily::Default;
        match work {
            Work::RawGet => Request::Read(Query::Get { family, key: key(region, number % READ_KEYS) }),
            Work::RawScan => Request::Read(Query::EncodedScan(Scan {
                family,
                ranges: vec![KeyRange::new(key(region, number % (READ_KEYS - u64::from(SCAN_KEYS))), "")],
                limit: SCAN_KEYS as usize,
                max_bytes: usize::MAX,
                reverse: false,
                key_only: false,
                skip_cache: false,
            })),
            Work::GetFresh => {
                let key = key(region, number % READ_KEYS);
                Request::Txn(GetRequest { key, version: self.timestamp().0, ..Default::default() }.into())
            }
            other => unreachable!("no part counts {other:?}"),
        }
    }

    /// The prewrites and the commits of transactions, each of them in one region.
    fn two_phases(&mut self, transactions: Vec<(usize, Vec<(Bytes, Bytes)>)>) -> Vec<Round> {
        let both = |(region, pairs): (usize, Vec<(Bytes, Bytes)>)| {
            let keys: Vec<Bytes> = pairs.iter().map(|(key, _)| key.clone()).collect();
            let prewrite = prewrite(pairs, &keys[0], self.timestamp());
            let start_version = prewrite.start_version;
            let commit =
                CommitRequest { keys, start_version, commit_version: self.timestamp().0, ..Default::default() };
            ((region, Request::Txn(prewrite.into())), (region, Request::Txn(commit.into())))
        };
        let (prewrites, commits) = transactions.into_iter().map(both).unzip();
        vec![prewrites, commits]
    }

    fn timestamp(&mut self) -> Timestamp {
        self.now = self.now.next();
        self.now
    }
}
