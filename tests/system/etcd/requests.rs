//! Seeded random requests, some of them wrong. Their revisions are those of the model.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use types::seed::Rng;

use super::calls::base64;

/// Fewer than 13, because etcd's sort is stable only up to there.
const KEYS: [&[u8]; 9] = [b"\0", b"a", b"a\0", b"ab", b"b", b"c/1", b"c/2", b"d", b"\xff\xff"];

pub struct Requests {
    rng: Rng,
    /// The model's revision, and that of its last compaction.
    pub present: i64,
    pub compacted: i64,
    /// The model's leases, if the puts of a Txn shall have leases too.
    pub leases: Option<BTreeSet<i64>>,
}

impl Requests {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), present: 1, compacted: 0, leases: None }
    }

    fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.rng.below(of.len() as u64) as usize].clone()
    }

    fn key(&mut self) -> Value {
        base64(if self.rng.one_in(150) { b"" } else { self.pick(&KEYS) }).into()
    }

    fn end(&mut self) -> Value {
        match self.rng.below(5) {
            0 | 1 => "".into(),
            2 => base64([0]).into(),
            _ => self.key(),
        }
    }

    fn value(&mut self) -> Value {
        base64(self.pick(&["", "x", "y", "z"]).repeat(if self.rng.one_in(10) { 2000 } else { 1 })).into()
    }

    fn recent(&mut self) -> i64 {
        (self.present - self.rng.below(12) as i64).max(1)
    }

    /// At times compacted, or in the future.
    fn any_revision(&mut self) -> i64 {
        let choices = [self.recent(), self.recent(), self.compacted, self.compacted - 1, self.present + 1];
        self.pick(&choices)
    }

    fn lease(&mut self) -> i64 {
        self.pick(&[1, 2, -3, i64::MAX])
    }

    /// One that the model has, or 0 for none.
    fn living_lease(&mut self) -> i64 {
        let living = Vec::from_iter(self.leases.iter().flatten().copied());
        if living.is_empty() { 0 } else { self.pick(&living) }
    }

    /// Adds a field in one of so many cases, under either of its names.
    fn maybe(&mut self, request: &mut Value, one_in: u64, name: &str, value: impl FnOnce(&mut Self) -> Value) {
        if self.rng.one_in(one_in) {
            let capital = |(at, word): (usize, &str)| {
                if at == 0 { word.to_owned() } else { word[..1].to_uppercase() + &word[1..] }
            };
            let name =
                if self.rng.one_in(4) { name.split('_').enumerate().map(capital).collect() } else { name.to_owned() };
            request[name] = value(self);
        }
    }

    fn range(&mut self) -> Value {
        let mut range = json!({ "key": self.key() });
        self.maybe(&mut range, 1, "range_end", Self::end);
        self.maybe(&mut range, 2, "limit", |this| this.pick(&[json!(1), json!("2"), json!(4), json!(-1)]));
        self.maybe(&mut range, 3, "sort_order", |this| this.pick(&[json!("ASCEND"), json!("DESCEND"), json!(2)]));
        self.maybe(&mut range, 3, "sort_target", |this| this.pick(&["VERSION", "CREATE", "MOD", "VALUE"]).into());
        for flag in ["keys_only", "count_only", "serializable"] {
            self.maybe(&mut range, 8, flag, |_| true.into());
        }
        for filter in ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"] {
            self.maybe(&mut range, 10, filter, |this| this.recent().into());
        }
        range
    }

    /// With two faults in one request, etcd and we may name different ones. So only a request of its own has a wrong
    /// lease.
    fn put(&mut self, is_alone: bool) -> Value {
        let mut put = json!({ "key": self.key() });
        match self.rng.below(12) {
            0 => self.maybe(&mut put, 1, "ignore_value", |_| true.into()),
            1 => self.maybe(&mut put, 1, "ignore_lease", |_| true.into()),
            2 if self.rng.one_in(4) => put = json!({ "key": self.key(), "ignore_value": true, "value": "eA==" }),
            3 if self.rng.one_in(4) => put = json!({ "key": self.key(), "ignore_lease": true, "lease": 1 }),
            _ => {
                put["value"] = self.value();
                let lease = if is_alone { Self::lease } else { Self::living_lease };
                self.maybe(&mut put, 3, "lease", |this| lease(this).to_string().into());
            }
        }
        self.maybe(&mut put, 2, "prev_kv", |_| true.into());
        put
    }

    /// etcd lets a Txn write a key twice if a delete has no end, and then sends two events for it. We send the last
    /// one.
    fn delete(&mut self, is_alone: bool) -> Value {
        let mut delete = json!({ "key": self.key() });
        self.maybe(&mut delete, 3, "range_end", |this| {
            if is_alone { this.end() } else { base64(this.pick(&KEYS[1..])).into() }
        });
        self.maybe(&mut delete, 2, "prev_kv", |_| true.into());
        delete
    }

    fn compare(&mut self) -> Value {
        let mut compare = json!({ "key": self.key(), "result": self.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]) });
        let revisions = [0, self.recent()];
        let (target, field, operand) = match self.rng.below(5) {
            0 => ("VERSION", "version", self.rng.below(3).into()),
            1 => ("CREATE", "create_revision", self.pick(&revisions).into()),
            2 => ("MOD", "mod_revision", self.pick(&revisions).into()),
            3 => ("VALUE", "value", self.value()),
            _ => ("LEASE", "lease", self.pick(&[0, 1]).into()),
        };
        compare["target"] = target.into();
        self.maybe(&mut compare, 1, field, |_| operand);
        self.maybe(&mut compare, 4, "range_end", Self::end);
        compare
    }

    /// A branch has at most one nested Txn, for the same reason as in [`delete`](Self::delete).
    fn branch(&mut self, depth: u32) -> Value {
        let mut operations = Vec::new();
        let mut may_nest = depth > 0;
        for _ in 0..self.rng.below(4) {
            let mut operation = json!({});
            match self.rng.below(7) {
                0 if may_nest => {
                    may_nest = false;
                    self.maybe(&mut operation, 1, "request_txn", |this| this.txn(depth - 1));
                }
                0..=2 => self.maybe(&mut operation, 1, "request_range", Self::range),
                3 => self.maybe(&mut operation, 1, "request_delete_range", |this| this.delete(false)),
                _ => self.maybe(&mut operation, 1, "request_put", |this| this.put(false)),
            }
            operations.push(operation);
        }
        operations.into()
    }

    fn txn(&mut self, depth: u32) -> Value {
        let compares = if self.rng.one_in(100) { 129 } else { self.rng.below(3) };
        let compare: Vec<Value> = (0..compares).map(|_| self.compare()).collect();
        json!({ "compare": compare, "success": self.branch(depth), "failure": self.branch(depth) })
    }

    /// A call that has one answer.
    pub fn call(&mut self) -> (&'static str, Value) {
        match self.rng.below(40) {
            0..=8 => ("kv/put", self.put(true)),
            9..=10 => ("kv/deleterange", self.delete(true)),
            11..=21 => ("kv/txn", self.txn(2)),
            22..=32 => {
                let mut range = self.range();
                self.maybe(&mut range, 3, "revision", |this| this.any_revision().into());
                if self.rng.one_in(5) {
                    ("kv/txn", json!({ "success": [{ "request_range": range }] }))
                } else {
                    ("kv/range", range)
                }
            }
            33 => ("kv/compaction", json!({ "revision": self.any_revision().max(1) })),
            34 | 35 => {
                ("lease/grant", json!({ "ID": self.lease(), "TTL": self.pick(&[3000, 9000, 9_000_000_001_i64]) }))
            }
            36 => ("lease/revoke", json!({ "ID": self.lease() })),
            37 => ("lease/keepalive", json!({ "ID": self.lease() })),
            38 => ("lease/timetolive", json!({ "ID": self.lease(), "keys": self.rng.one_in(2) })),
            _ => ("lease/leases", json!({})),
        }
    }

    /// A watch from a revision that has been. Its range has the key `b`.
    pub fn watch(&mut self) -> Value {
        let (key, end) = self.pick(&[("b", ""), ("a", "c/2"), ("\0", "\0"), ("\0", "\0")]);
        // etcd 3.4 has lost the deletes at the compacted revision itself.
        let starts = [self.compacted + 1, self.recent().max(self.compacted + 1), (self.compacted - 1).max(1)];
        let start = Some(self.pick(&starts)).filter(|start| *start != self.compacted).unwrap_or(self.compacted + 1);
        let mut watch = json!({ "key": base64(key), "range_end": base64(end), "start_revision": start });
        self.maybe(&mut watch, 2, "prev_kv", |_| true.into());
        self.maybe(&mut watch, 3, "filters", |this| this.pick(&[json!(["NOPUT"]), json!([1])]));
        self.maybe(&mut watch, 2, "watch_id", |_| 7.into());
        json!({ "create_request": watch })
    }
}
