//! Counts the instructions of each thread of another process, for a part of its life.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Work;

/// Longest wait for the process to take a command, in seconds.
const COMMAND_SECONDS: &str = "60";

/// Whether this machine has valgrind, and its program for commands.
pub fn is_installed() -> bool {
    ["valgrind", "vgdb"].iter().all(|program| Command::new(program).arg("--help").output().is_ok())
}

/// Callgrind for one process.
pub struct Callgrind {
    /// For the profiles, and for the pipes of the commands.
    directory: PathBuf,
    /// How often the counts were written. The names of the profiles have this number.
    dumps: Cell<u32>,
}

impl Callgrind {
    /// Empties the directory. The profiles stay there, for `callgrind_annotate`.
    pub fn new(directory: &Path) -> Result<Self, String> {
        // The directory may not exist.
        let _ = fs::remove_dir_all(directory);
        fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        println!("  {}", directory.display());
        Ok(Self { directory: directory.to_owned(), dumps: Cell::new(0) })
    }

    /// The command line before the program. The process runs at a fifth of its speed, and counts nothing before
    /// [`slow_down`](Self::slow_down).
    pub fn wrapper(&self) -> Vec<String> {
        // Valgrind runs one thread at a time. Without fair turns a thread could keep the work that idle cores would
        // take from it.
        let fixed =
            "valgrind --quiet --tool=callgrind --separate-threads=yes --fair-sched=yes --instr-atstart=no --vgdb=yes";
        let profiles = format!("--callgrind-out-file={}", self.directory.join("profile").display());
        fixed.split(' ').map(str::to_owned).chain([profiles, self.pipes()]).collect()
    }

    /// Has the process count. It stalls for some seconds, because valgrind translates all code again.
    pub fn slow_down(&self, process: u32) -> Result<(), String> {
        self.command(process, "instrumentation on").map(drop)
    }

    /// Sets all counts to zero.
    pub fn begin(&self, process: u32) -> Result<(), String> {
        self.command(process, "zero").map(drop)
    }

    /// Writes the counts, to a profile for each thread that has run.
    pub fn end(&self, process: u32) -> Result<(), String> {
        self.dumps.set(self.dumps.get() + 1);
        self.command(process, "dump").map(drop)
    }

    /// The counts that [`end`](Self::end) has written. The process must still run: only the kernel knows the names of
    /// its threads.
    pub fn threads(&self, process: u32) -> Result<Vec<Work>, String> {
        let scheduler = self.command(process, "v.info scheduler")?;
        // A line is like `Thread 2: status = VgTs_WaitSys syscall 230 (lwpid 9657)`.
        let thread = |line: &str| {
            let number: u32 = line.strip_prefix("Thread ")?.split_once(':')?.0.parse().ok()?;
            let task = line.split_once("(lwpid ")?.1.split_once(')')?.0;
            let profile = fs::read(self.directory.join(format!("profile.{}-{number:02}", self.dumps.get()))).ok()?;
            let profile = String::from_utf8_lossy(&profile);
            let count = profile.lines().rev().find_map(|line| line.strip_prefix("totals:")?.trim().parse().ok())?;
            let name =
                fs::read_to_string(format!("/proc/{process}/task/{task}/comm")).unwrap_or_else(|_| "ended".into());
            Some((name.trim().to_owned(), count))
        };
        let threads: Vec<Work> = scheduler.lines().filter_map(thread).collect();
        if threads.is_empty() {
            return Err(format!("{} has no profile of a thread that valgrind lists", self.directory.display()));
        }
        Ok(threads)
    }

    /// The same counts for all threads together, by function and without the function's calls.
    pub fn functions(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::<String, u64>::new();
        self.visit(&mut |function, called, count| {
            *counts.entry(function.to_owned()).or_default() += if called.is_none() { count } else { 0 };
        });
        counts
    }

    /// The count of the functions with one of these parts in their names, with all that they call.
    pub fn below(&self, parts: &[&str]) -> u64 {
        let is_wanted = |name: &str| parts.iter().any(|part| name.contains(part));
        let mut sum = 0;
        self.visit(&mut |function, called, count| {
            sum += if called.is_some_and(is_wanted) && !is_wanted(function) { count } else { 0 };
        });
        sum
    }

    fn visit(&self, visit: Visit<'_>) {
        let start = format!("profile.{}-", self.dumps.get());
        let files = self.directory.read_dir().into_iter().flatten().flatten();
        for file in files.filter(|file| file.file_name().to_string_lossy().starts_with(&start)) {
            visit_counts(&String::from_utf8_lossy(&fs::read(file.path()).unwrap_or_default()), visit);
        }
    }

    fn pipes(&self) -> String {
        format!("--vgdb-prefix={}", self.directory.join("vgdb").display())
    }

    /// Returns the answer, when the process has carried the command out.
    fn command(&self, process: u32, words: &str) -> Result<String, String> {
        // With a timeout of its own, vgdb would return up to a second after the command.
        let mut vgdb = Command::new("timeout");
        vgdb.args([COMMAND_SECONDS, "vgdb"]);
        // A busy process looks for commands by itself, so vgdb needs no permission to interrupt it.
        vgdb.args([self.pipes(), format!("--pid={process}"), "--max-invoke-ms=0".to_owned()]);
        vgdb.args(words.split(' '));
        let output = vgdb.output().map_err(|error| format!("vgdb: {error}"))?;
        if !output.status.success() {
            return Err(format!("vgdb {words} ({}): {}", output.status, String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Gets a function, the function that it has called unless the count is its own, and the count.
type Visit<'a> = &'a mut dyn FnMut(&str, Option<&str>, u64);

/// A profile names a function once, as in `fn=(7) name'2`, and later by its number. The `'2` marks a recursion.
fn visit_counts(profile: &str, visit: Visit<'_>) {
    let mut names = BTreeMap::new();
    let (mut function, mut called, mut is_call) = ("", "", false);
    for line in profile.lines() {
        if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            let count = line.split_once(' ').and_then(|(_, count)| count.parse().ok());
            visit(function, std::mem::take(&mut is_call).then_some(called), count.unwrap_or(0));
        } else if line.starts_with("calls=") {
            is_call = true;
        } else if let Some((key @ ("fn" | "cfn"), value)) = line.split_once('=') {
            let (number, name) = value.split_once(' ').unwrap_or((value, ""));
            let name = *names.entry(number).or_insert(name.trim_end_matches("'2"));
            *(if key == "fn" { &mut function } else { &mut called }) = name;
        }
    }
}
