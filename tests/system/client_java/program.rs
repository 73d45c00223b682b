//! The Java program.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::support::foreign::{reason_not_here, skip};

/// A program that runs for seconds gains less from the optimising compiler than that compiler costs.
const SHORT_LIFE: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// Puts what the program is made of into a directory.
const COPY: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";

/// Longest silence of a registry, in Maven's own words and in those of its later versions.
const TIMEOUT: [&str; 2] = ["-Dmaven.wagon.rto=60000", "-Daether.connector.requestTimeout=60000"];

/// What Maven says when it could not fetch an artifact, as against a project that is wrong.
const NOT_HERE: [&str; 4] =
    ["Could not transfer artifact", "Could not find artifact", "in offline mode", "during a previous attempt"];

/// The program, compiled.
pub struct Program {
    dir: PathBuf,
}

impl Program {
    /// Builds the program. `None` when this machine cannot, which is printed then.
    ///
    /// # Panics
    /// When it could be built and is not: a program that does not compile is no reason to skip its tests.
    pub fn build() -> Option<Self> {
        Self::build_from("client_java")
    }

    /// The same for any folder in `tests` that has a `pom.xml` and a `Main.java`.
    pub fn build_from(folder: &str) -> Option<Self> {
        let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder);
        let run = |command: &mut Command| command.current_dir(&project).stdin(Stdio::null()).output();
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder);
        let program = Self { dir };
        if let Err(error) = run(Command::new("javac").arg("-version")) {
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "{error}");
            return skip(folder, "there is no Java compiler");
        }
        let mut fetch = Command::new("mvn");
        fetch.args(["--quiet", "--batch-mode", "-Dstyle.color=never", COPY]).args(TIMEOUT);
        fetch.arg(format!("-DoutputDirectory={}", program.libraries().display()));
        let fetched = match run(&mut fetch) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return skip(folder, "Maven is not installed"),
            result => result.unwrap(),
        };
        if !fetched.status.success() {
            let reason = reason_not_here(&fetched, &NOT_HERE);
            return skip(folder, &format!("its artifacts cannot be had: {reason}"));
        }
        let sources = fs::read_dir(&project).unwrap().map(|entry| entry.unwrap().path());
        let sources = sources.filter(|path| path.extension().is_some_and(|extension| extension == "java"));
        let mut compile = Command::new("javac");
        compile.args(SHORT_LIFE.map(|flag| format!("-J{flag}")));
        compile.arg("-d").arg(program.classes()).arg("-cp").arg(program.libraries().join("*")).args(sources);
        let compiled = run(&mut compile).unwrap();
        assert!(compiled.status.success(), "the program is wrong:\n{}", String::from_utf8_lossy(&compiled.stderr));
        Some(program)
    }

    /// What runs the program in a mode.
    pub fn command(&self, endpoints: &[String], mode: &str) -> Command {
        let path = std::env::join_paths([self.classes(), self.libraries().join("*")]).unwrap();
        let mut command = Command::new("java");
        command.args(SHORT_LIFE).arg("-cp").arg(path).args(["Main", &endpoints.join(","), mode]);
        command
    }

    /// What compiles and runs another program of one file, with the same libraries.
    pub fn other(&self, source: &Path) -> Command {
        let mut command = Command::new("java");
        command.args(SHORT_LIFE).arg("-cp").arg(self.libraries().join("*")).arg(source);
        command
    }

    fn libraries(&self) -> PathBuf {
        self.dir.join("libraries")
    }

    fn classes(&self) -> PathBuf {
        self.dir.join("classes")
    }
}
