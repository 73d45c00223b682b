//! The keys of one `Expire`, and its proposal (X3).

use bytes::Bytes;
use region::{Input, Proposal, Request};
use types::{Growth, KeyRange, RequestHeader, WriteResponder, successor};

use crate::env::Env;
use crate::peer::Router;

/// Most keys of one `Expire`. Each costs every replica a read, while other writes wait.
const MAX_KEYS: usize = 1024;

/// Most bytes of these keys, unless there is only one.
const MAX_BYTES: u64 = 256 << 10;

/// Most bytes that a key takes in an entry beside itself.
const KEY_OVERHEAD_BYTES: u64 = 4;

/// Keys whose ends were seen at or below a time.
#[derive(Debug)]
pub(crate) struct DueKeys {
    pub(crate) now_ms: u64,
    keys: Vec<Bytes>,
    bytes: u64,
    max_bytes: u64,
}

impl DueKeys {
    pub(crate) fn new(env: &Env, now_ms: u64) -> Self {
        let max_bytes = MAX_BYTES.min(env.config.region.max_entry_bytes / 2).min(env.max_gc_bytes());
        Self { now_ms, keys: Vec::new(), bytes: 0, max_bytes }
    }

    /// Adds a key. False if the entry has no room for it; the first key always fits.
    #[must_use]
    pub(crate) fn add(&mut self, key: &[u8]) -> bool {
        let bytes = key.len() as u64 + KEY_OVERHEAD_BYTES;
        let fits = self.is_empty() || self.keys.len() < MAX_KEYS && self.bytes + bytes <= self.max_bytes;
        if fits {
            self.bytes += bytes;
            self.keys.push(Bytes::copy_from_slice(key));
        }
        fits
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Proposes the deletion of the keys, and leaves none here. A follower refuses, and names its leader.
    pub(crate) fn propose(&mut self, router: &Router, header: RequestHeader, responder: WriteResponder) {
        let due = std::mem::take(&mut self.keys);
        let (first, last) = due.iter().min().zip(due.iter().max()).expect("the caller has found a due key");
        let keys = KeyRange { start: first.clone(), end: successor(last) };
        let command = apply::build::expire(due, self.now_ms);
        let proposal =
            Proposal { header, command, keys, deadline: None, tenure: None, growth: Growth::Ends, responder };
        router.ask(header.region_id, Input::Request(Request::Write(Box::new(proposal))));
    }
}
