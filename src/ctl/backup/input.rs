//! The input of `raftyard ctl import`: a file or a pipe.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use backup::{BackupError, Records, Row, TextOptions};
use client::admin::{AdminClient, Gathered, STATUS_TIMEOUT};
use client::http::Method;
use types::ClusterKind;
use types::limits::MAX_ENTRY_BYTES;

use super::args::ImportArgs;
use super::{BUFFER_BYTES, STANDARD_STREAM, failed};
use crate::hints;

/// The least bytes of a raft entry beside a long key and a large value.
const ENTRY_OVERHEAD_BYTES: u64 = 53;

/// An input that is checked as far as it allows: a regular file to its end, and a pipe to its first record.
pub struct Input<'a> {
    first: Option<Row>,
    rest: Rows<'a>,
    /// The bytes of all keys and values; zero for a pipe.
    pub total: u64,
    /// Whether a key lies below `etcd/`; `None` if only the end of a pipe will tell.
    pub has_etcd_keys: Option<bool>,
}

impl<'a> Input<'a> {
    pub async fn open(
        args: &ImportArgs,
        options: &'a TextOptions,
        admin: &AdminClient,
        kind: ClusterKind,
        is_etcd: bool,
    ) -> Result<Self, BackupError> {
        let records = |input: Box<dyn Read + Send>| Rows {
            records: Records::new(Box::new(BufReader::with_capacity(BUFFER_BYTES, input)), options, kind),
            is_etcd,
        };
        let path = &args.file;
        if path == Path::new(STANDARD_STREAM) {
            return Self::of_pipe(records(Box::new(io::stdin())));
        }
        let mut file = File::open(path).map_err(failed(path))?;
        if !file.metadata().map_err(failed(path))?.is_file() {
            return Self::of_pipe(records(Box::new(file)));
        }
        let survey = Survey::of(records(Box::new(file.try_clone().map_err(failed(path))?)))?;
        // The limits of transactions leave room for any key.
        if kind == ClusterKind::Raw {
            survey.check_largest(admin).await?;
        }
        file.rewind().map_err(failed(path))?;
        Ok(Self {
            first: None,
            rest: records(Box::new(file)),
            total: survey.total,
            has_etcd_keys: Some(survey.has_etcd_keys),
        })
    }

    fn of_pipe(mut rest: Rows<'a>) -> Result<Self, BackupError> {
        let first = rest.next().transpose()?;
        // No error: an export of no keys leaves an empty pipe too.
        if rest.records.is_blank() {
            hints::tell("warning: the input is empty: check the status of the program in front of the pipe");
        }
        Ok(Self { first, total: 0, has_etcd_keys: rest.is_etcd.then_some(true), rest })
    }

    /// After the last record: whether nothing shows that the input is whole.
    pub fn may_be_cut(&self) -> bool {
        self.rest.records.may_be_cut()
    }
}

impl Iterator for Input<'_> {
    type Item = Result<Row, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.first.take().map(Ok).or_else(|| self.rest.next())
    }
}

/// The records in their stored form.
struct Rows<'a> {
    records: Records<'a>,
    /// Whether the input has the pairs of etcd's clients.
    is_etcd: bool,
}

impl Rows<'_> {
    fn next(&mut self) -> Option<Result<Row, BackupError>> {
        Some(self.records.next()?.and_then(|mut row| {
            if self.is_etcd {
                (row.record.key, row.record.value) = etcd::stored_pair((row.record.key, row.record.value))
                    .map_err(|error| BackupError::Line { number: self.records.line(), cause: error.to_string() })?;
            }
            Ok(row)
        }))
    }
}

/// What a first pass has found in a file.
#[derive(Default)]
struct Survey {
    total: u64,
    largest: u64,
    line_of_largest: u64,
    has_etcd_keys: bool,
}

impl Survey {
    fn of(mut rows: Rows<'_>) -> Result<Self, BackupError> {
        let mut survey = Self::default();
        while let Some(Row { record, .. }) = rows.next().transpose()? {
            let bytes = (record.key.len() + record.value.len()) as u64;
            survey.total += bytes;
            survey.has_etcd_keys |= record.key.starts_with(etcd::PREFIX);
            if bytes > survey.largest {
                (survey.largest, survey.line_of_largest) = (bytes, rows.records.line());
            }
        }
        Ok(survey)
    }

    /// A long key and a large value may each be allowed, and not fit one entry. The size of entries is a setting of the
    /// stores.
    async fn check_largest(&self, admin: &AdminClient) -> Result<(), BackupError> {
        let needed = self.largest + ENTRY_OVERHEAD_BYTES;
        if needed <= MAX_ENTRY_BYTES as u64 {
            return Ok(());
        }
        let Some(limit) = entry_limit(admin).await.filter(|limit| *limit < needed) else { return Ok(()) };
        let cause = format!(
            "the pair needs an entry of {needed} bytes, and the stores take {limit}: store the value in parts, or raise \
             raftstore.max-entry-bytes"
        );
        Err(BackupError::Line { number: self.line_of_largest, cause })
    }
}

/// The largest entry that all stores take, as far as they tell.
async fn entry_limit(admin: &AdminClient) -> Option<u64> {
    let quick = admin.with_timeout(STATUS_TIMEOUT);
    let gathered = Gathered::ask(&quick, quick.stores().await.ok()?, Method::Get, "/config").await;
    gathered.answers.iter().filter_map(|(_, config)| config["raftstore"]["max-entry-bytes"].as_u64()).min()
}
