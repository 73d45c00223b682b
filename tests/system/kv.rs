//! `raftyard ctl kv` in pipes and on a terminal. The tests of `ctl` run these steps in a cluster of each kind.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use crate::support::program::Program;
use crate::support::program::terminal::Terminal;

const CONFIG: &[u8] = br#"{"a":"x\ny"}"#;
const HOSTILE: &[u8] = b"\x1b[2J\xc2\x9b\n";

/// The commands against the cluster at one address.
struct Kv<'a>(&'a str);

impl Kv<'_> {
    fn run(&self, words: &[&[u8]], input: &[u8]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
        command.args(["ctl", "--pd", self.0, "kv"]).args(words.iter().map(|word| OsStr::from_bytes(word)));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        child.wait_with_output().unwrap()
    }

    fn put(&self, arguments: &[&[u8]], input: &[u8]) {
        let output = self.run(&[&[&b"put"[..]], arguments].concat(), input);
        assert!(output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("cluster"), "{output:?}");
    }

    fn ends(&self, line: &str) -> Output {
        self.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), b"")
    }

    fn prints(&self, line: &str) -> String {
        let output = self.ends(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.prints(&format!("{line} --json"))).unwrap()
    }

    fn on_terminal(&self, line: &str) -> String {
        let words: Vec<&str> = ["ctl", "--pd", self.0, "kv"].into_iter().chain(line.split(' ')).collect();
        Terminal::start(&words, 24, 200).end().1
    }
}

/// Leaves no key behind.
pub fn keys_and_values_are_literal(pd: &str) {
    let kv = Kv(pd);
    values_come_back_exactly(&kv);
    scans_are_lines(&kv);
    terminals_get_no_control_characters(&kv);

    let mut watch = Program::start(&["ctl", "--pd", pd, "kv", "watch", "--snapshot", "--prefix", r"kv/C:\u"], "");
    assert!(watch.wait_for("\"key\"").starts_with(r#"{"key":"kv/C:\\users","value":"{\"a\":\"x\\ny\"}""#));

    kv.prints(r"del kv/C:\users");
    let missing = kv.ends(r"get kv/C:\users");
    assert_eq!((missing.status.code(), missing.stdout.len()), (Some(5), 0));
    kv.prints("delete-range --prefix kv/");
    assert_eq!(kv.prints("scan --prefix kv/"), "");
}

fn values_come_back_exactly(kv: &Kv<'_>) {
    kv.put(&[br"kv/C:\users", CONFIG], b"");
    assert_eq!(kv.prints(r"get kv/C:\users").as_bytes(), CONFIG);
    kv.put(&[b"kv/\xff", b"\xfe"], b"");
    assert_eq!(kv.run(&[b"get", b"kv/\xff"], b"").stdout, b"\xfe");
    kv.put(&[b"kv/hostile"], HOSTILE);
    assert_eq!(kv.ends("put kv/hostile").status.code(), Some(2), "an empty pipe is no value");
    assert_eq!(kv.prints("get kv/hostile").as_bytes(), HOSTILE);

    assert_eq!(kv.prints("get --hex 6B762FFF"), "FE\n");
    let binary = json!({ "key": null, "key_hex": "6B762FFF", "value": null, "value_hex": "FE" });
    assert_eq!(kv.json("get --hex 6B762FFF"), binary);
    assert_eq!(kv.json(r"get kv/C:\users")["value"].as_str().unwrap().as_bytes(), CONFIG);
}

fn scans_are_lines(kv: &Kv<'_>) {
    let lines =
        [[r"kv/C:\users", r#"{"a":"x\ny"}"#], ["kv/hostile", r"$'\x1b[2J\xc2\x9b\n'"], [r"$'kv/\xff'", r"$'\xfe'"]];
    assert_eq!(kv.prints("scan --prefix kv/"), lines.map(|line| line.join("\t") + "\n").concat());
    assert_eq!(kv.prints("scan --prefix kv/ --keys-only"), lines.map(|[key, _]| format!("{key}\n")).concat());
    let cut = kv.ends("scan --prefix kv/ --values-only --limit 2");
    assert_eq!(cut.stdout, [CONFIG, &b"\n"[..], HOSTILE, &b"\n"[..]].concat());
    assert!(String::from_utf8_lossy(&cut.stderr).contains(r"--from=$'kv/\xff'"), "{cut:?}");
    let first = kv.json("scan --prefix kv/ --limit 1");
    assert_eq!([&first["pairs"][0]["key"], &first["next"]["from"]], [r"kv/C:\users", "kv/hostile"]);
}

fn terminals_get_no_control_characters(kv: &Kv<'_>) {
    for line in ["get kv/hostile", "get kv/hostile --json", "scan --prefix kv/h", "scan --prefix kv/h --values-only"] {
        let shown = kv.on_terminal(line);
        assert!(shown.contains("[2J") && !shown.contains(['\x1b', '\u{9b}']), "{line}: {shown:?}");
    }
    assert!(kv.on_terminal("get kv/none").contains("raftyard explain RY-DATA-001"));
    assert!(kv.on_terminal("put kv/none").contains("give a value"));
    let key = "kv/`raftyard ctl du`";
    for command in ["get", "del"] {
        let (_, shown) = Terminal::start(&["ctl", "--pd", kv.0, "kv", command, key], 24, 200).end();
        assert!(shown.contains(key), "{shown}");
    }
}
