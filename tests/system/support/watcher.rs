//! `raftyard ctl watch` as a process that is killed and started again, and the copy of all keys that its lines build.
//!
//! Each line names the value that it replaces. So the copy notices a change that was skipped, also if a later one has
//! overwritten it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use types::{KeyRange, Timestamp};

use super::process::this_version;
use super::wait::until;

/// `ctl` ends so when it finds no coordinator at its start.
const UNREACHABLE: i32 = 3;

/// A watcher of all keys, with a cursor file and a hold. Dropping it ends its process.
pub struct Watcher {
    name: &'static str,
    program: PathBuf,
    endpoints: String,
    dir: TempDir,
    run: Option<Run>,
    copy: Copy,
    kills: usize,
    comparisons: usize,
}

struct Run {
    child: Child,
    output: BufReader<File>,
    /// The beginning of a line whose end is not written yet.
    open_line: String,
}

#[derive(Default)]
struct Copy {
    pairs: BTreeMap<String, String>,
    /// The pairs at the last mark.
    marked: BTreeMap<String, String>,
    /// Zero until the snapshot is whole.
    mark: u64,
    /// The commit and the key of the last change.
    last: (u64, String),
    /// Whether the process has only repeated lines of its predecessor so far.
    is_repeating: bool,
    changes: usize,
}

impl Watcher {
    /// Starts with a snapshot. `name` is that of its hold.
    pub fn start(name: &'static str, endpoints: &[String]) -> Self {
        Self::start_as(&this_version(), name, endpoints)
    }

    /// The same with the `ctl` of another version.
    pub fn start_as(program: &Path, name: &'static str, endpoints: &[String]) -> Self {
        let (program, dir) = (program.to_owned(), TempDir::new().unwrap());
        let endpoints = endpoints.join(",");
        let mut watcher =
            Self { name, program, endpoints, dir, run: None, copy: Copy::default(), kills: 0, comparisons: 0 };
        watcher.spawn();
        watcher
    }

    fn spawn(&mut self) {
        let [output, errors, cursor] = ["output", "errors", "cursor"].map(|name| self.dir.path().join(name));
        let mut command = Command::new(&self.program);
        command.args(["ctl", "--pd", &self.endpoints, "--hex", "watch", "--snapshot", "--marks", "--previous"]);
        command.args(["--hold", self.name, "--cursor-file"]).arg(cursor).stdin(Stdio::null());
        let child =
            command.stdout(File::create(&output).unwrap()).stderr(File::create(errors).unwrap()).spawn().unwrap();
        self.run = Some(Run { child, output: BufReader::new(File::open(output).unwrap()), open_line: String::new() });
        self.copy.is_repeating = true;
    }

    /// What the present process has written to standard error.
    pub fn errors(&self) -> String {
        fs::read_to_string(self.dir.path().join("errors")).unwrap()
    }

    /// Takes the new lines into the copy.
    ///
    /// # Panics
    /// When a line breaks a promise, or the process has given up.
    pub fn read(&mut self) {
        let ended = self.run.as_mut().unwrap().child.try_wait().unwrap();
        self.take_lines();
        if let Some(status) = ended {
            let has_begun = self.run.as_ref().unwrap().output.get_ref().metadata().unwrap().len() > 0;
            assert!(
                status.code() == Some(UNREACHABLE) && !has_begun,
                "{} ends with {status}: {}",
                self.name,
                self.errors()
            );
            self.spawn();
        }
    }

    fn take_lines(&mut self) {
        let Run { output, open_line, .. } = self.run.as_mut().unwrap();
        loop {
            output.read_line(open_line).unwrap();
            if !open_line.ends_with('\n') {
                return;
            }
            self.copy.take(&serde_json::from_str(&std::mem::take(open_line)).unwrap());
        }
    }

    /// Kills the process, and starts the same command again.
    pub fn kill(&mut self) {
        self.read();
        self.end();
        self.take_lines();
        self.kills += 1;
        self.spawn();
    }

    fn end(&mut self) {
        let child = &mut self.run.as_mut().unwrap().child;
        // It may have ended by itself.
        let _ = child.kill();
        child.wait().unwrap();
    }

    /// Compares the copy with a scan at its last mark. An error means that there is no mark, or that the scan has
    /// failed.
    ///
    /// # Panics
    /// When they differ.
    pub async fn compare(&mut self, client: &txn::Client) -> Result<Timestamp, String> {
        self.read();
        let mark = Some(Timestamp(self.copy.mark)).filter(|mark| mark.get() > 0).ok_or_else(|| self.errors())?;
        let scan = client.snapshot(mark).scan(KeyRange::all(), usize::MAX).await.map_err(|error| error.to_string())?;
        let hex = |bytes: &[u8]| types::range::HexKey(bytes).to_string();
        let scan = BTreeMap::from_iter(scan.iter().map(|(key, value)| (hex(key), hex(value))));
        assert!(
            scan == self.copy.marked,
            "at {mark}, {} has {:?}, and a scan has {scan:?}",
            self.name,
            self.copy.marked
        );
        self.comparisons += 1;
        Ok(mark)
    }

    /// Waits until the copy has reached this moment, and has been compared.
    pub async fn catch_up(&mut self, client: &txn::Client) {
        let now = until("a timestamp", async || client.timestamp().await.map_err(|error| error.to_string())).await;
        until("the watcher reaches the present", async || {
            let mark = self.compare(client).await?;
            if mark >= now { Ok(()) } else { Err(format!("it is at {mark}: {}", self.errors())) }
        })
        .await;
    }

    /// Catches up, and says what the watcher has seen.
    pub async fn finish(mut self, client: &txn::Client) {
        self.catch_up(client).await;
        let Self { name, copy, kills, comparisons, .. } = &self;
        println!(
            "watcher {name}: {} changes and {kills} kills; its {} pairs equal a scan at its last mark, as at {} earlier looks",
            copy.changes,
            copy.marked.len(),
            comparisons - 1
        );
        assert!(copy.changes > 0, "no transaction has committed under the watch");
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.end();
    }
}

impl Copy {
    fn take(&mut self, line: &Value) {
        if let Some(mark) = line["resolved"].as_u64() {
            let is_new = mark > self.mark && mark >= self.last.0;
            assert!(is_new || self.is_repeating, "{line} follows the mark {} and {:?}", self.mark, self.last);
            if is_new {
                self.mark = mark;
                self.marked = self.pairs.clone();
            }
            return;
        }
        let text = |field: &str| line[field].as_str().map(str::to_owned);
        let key = text("key_hex").unwrap();
        let place = (line["commit"].as_u64().unwrap(), key.clone());
        if self.mark == 0 {
            return drop(self.pairs.insert(key, text("value_hex").unwrap()));
        }
        if place.0 <= self.mark || place <= self.last {
            return assert!(self.is_repeating, "{line} follows the mark {} and {:?}", self.mark, self.last);
        }
        assert_eq!(line["deleted"] == true, text("value_hex").is_none(), "{line}");
        let replaced = match text("value_hex") {
            Some(value) => self.pairs.insert(key, value),
            None => self.pairs.remove(&key),
        };
        assert_eq!(replaced, text("previous_hex"), "a change before {line} is missing");
        self.last = place;
        self.is_repeating = false;
        self.changes += 1;
    }
}
