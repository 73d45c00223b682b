//! From a file and the environment to a configuration, with the place of each setting.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use toml::de::DeTable;
use toml::{Table, Value};

use super::derived::{self, Name};
use super::tikv::Meaning;
use super::{Chosen, Config, ConfigError, ENVIRONMENT_PREFIX, Machine, Origin, defaults, known, text, tikv, value};

/// The largest configuration file. TiKV's template, with all its comments, has a tenth of that.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A configuration as a file and the environment give it. Flags may still change it.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// Keys and sections of a TiKV configuration that have no effect here.
    pub ignored: BTreeSet<&'static str>,
    /// The machine that the configuration was [fitted](Self::fit) to.
    pub machine: Option<Machine>,
    /// The settings that follow from this machine.
    pub chosen: Chosen,
    read: Config,
    /// The lines of the file that are not TOML, as they were understood.
    repaired: Vec<(Origin, String)>,
    places: BTreeMap<String, Origin>,
    names: BTreeMap<String, Name>,
}

impl Loaded {
    /// Fits the settings of a store that are not written to a machine.
    pub fn fit(&mut self, machine: Machine) {
        let budget = &mut self.config.server.memory_usage_limit;
        let (tikvs, ours) = tikv::BUDGET;
        if self.names.get(ours) == Some(&Name::Tikv) && *budget > machine.memory_bytes {
            *budget = 0;
            self.ignored.insert(tikvs);
        }
        self.chosen = self.config.fit(machine, |key| self.names.contains_key(key));
        self.machine = Some(machine);
    }

    /// What works, but not as the writer of the settings may expect: one sentence for each case.
    pub fn warnings(&self) -> Vec<String> {
        let Config { server, raftstore, security, .. } = &self.config;
        let mut warnings = Vec::from_iter(self.machine.and_then(|machine| self.config.memory_warning(machine)));
        warnings
            .extend(self.repaired.iter().map(|(place, line)| format!("{place} is not TOML, and was read as: {line}")));
        if !self.ignored.is_empty() {
            let names: Vec<&str> = self.ignored.iter().copied().collect();
            warnings.push(format!("these keys of a TiKV configuration have no effect here: {}", names.join(", ")));
        }
        for (ours, tikvs, ticks) in [
            ("raftstore.election-ticks", "raft-election-timeout-ticks", raftstore.election_ticks),
            ("raftstore.heartbeat-ticks", "raft-heartbeat-ticks", raftstore.heartbeat_ticks),
        ] {
            if self.names.get(ours) == Some(&Name::Tikv) && !self.names.contains_key("raftstore.tick-ms") {
                warnings.push(format!(
                    "raftstore.{tikvs} = {ticks} means {} ms here and {ticks} s in TiKV, which has longer ticks: \
                     set raftstore.raft-base-tick-interval too",
                    raftstore.tick_ms.saturating_mul(ticks.into())
                ));
            }
        }
        if let Some(endpoint) = server.pd_endpoints.iter().find(|endpoint| endpoint.starts_with("https://"))
            && !security.is_on()
        {
            warnings.push(format!("the connection to {endpoint} is not encrypted: set the certificates in [security]"));
        }
        warnings
    }

    /// Checks every value. Errors say where the value is written, unless a flag has changed it since.
    ///
    /// # Errors
    /// See [`Config::validate`].
    pub fn validate(&self) -> Result<(), ConfigError> {
        let tables = [&self.read, &self.config].map(|config| Table::try_from(config).unwrap_or_default());
        let place_of = |key: &str| {
            // An address for others is wrong for the address that it is taken from.
            let own = key.replace("advertise-", "");
            let key = if self.places.contains_key(key) { key } else { &own };
            let [read, now] = tables.each_ref().map(|table| known::find(table, key));
            self.places.get(key).filter(|_| read == now).cloned()
        };
        self.config.validate().map_err(|error| error.locate(&place_of))
    }
}

/// One setting as it is written.
struct Setting {
    /// With its section, in lower case.
    key: String,
    value: Value,
    place: Origin,
}

/// The contents of a file.
#[derive(Default)]
struct Contents {
    settings: Vec<Setting>,
    repaired: Vec<(Origin, String)>,
}

pub(super) fn load(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Loaded, ConfigError> {
    let variables = environment.into_iter().filter_map(|(name, text)| {
        let key = name.strip_prefix(ENVIRONMENT_PREFIX)?.replace("__", ".");
        Some(Setting { key: normal(&key), value: Value::String(text), place: Origin::Variable(name) })
    });
    load_with(file, variables.collect())
}

/// Reads the file, if there is one, and the settings that a program gives by their keys.
pub(crate) fn load_for_program(file: Option<&Path>, given: &BTreeMap<String, String>) -> Result<Loaded, ConfigError> {
    let settings = given.iter().map(|(key, text)| Setting {
        key: normal(key),
        value: Value::String(text.clone()),
        place: Origin::Program(key.clone()),
    });
    load_with(file, settings.collect())
}

fn load_with(file: Option<&Path>, overrides: Vec<Setting>) -> Result<Loaded, ConfigError> {
    let Contents { mut settings, repaired } = file.map(read_file).transpose()?.unwrap_or_default();
    settings.extend(overrides);
    // By lines, and the overrides last. One for all labels comes before those for one label.
    settings.sort_by(|left, right| left.place.cmp(&right.place));

    let mut loading = Loading { defaults: defaults(), ..Loading::default() };
    let mut errors: Vec<ConfigError> = Vec::new();
    let mut unknown = BTreeSet::new();
    for setting in settings {
        let place = setting.place.clone();
        let Err(error) = loading.take(setting) else { continue };
        // A section that does not exist is named once.
        let is_new = match &error {
            ConfigError::UnknownKey { key, .. } => unknown.insert(key.clone()),
            _ => true,
        };
        if is_new {
            errors.push(ConfigError::At { place, error: Box::new(error) });
        }
    }
    ConfigError::all(errors.into_iter().map(Err))?;
    let Loading { table, places, names, ignored, .. } = loading;
    let mut config: Config = table.try_into().expect("each setting was checked by itself");
    derived::complete(&mut config.raftstore, |key| names.get(&format!("raftstore.{key}")).copied());
    Ok(Loaded { read: config.clone(), config, ignored, repaired, places, names, ..Loaded::default() })
}

/// Keys may be written in capitals, and with underscores for dashes.
fn normal(key: &str) -> String {
    key.to_lowercase().replace('_', "-")
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let problem = format!("it is larger than {} MiB: name a file of settings", MAX_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

fn read_file(path: &Path) -> Result<Contents, ConfigError> {
    let bytes = read_bytes(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let written = text::decode(&bytes);
    let toml = if DeTable::parse(&written).is_ok() { written.clone() } else { text::repair(&written) };
    let line_ends: Vec<usize> = toml.match_indices('\n').map(|(at, _)| at).collect();
    let line_of = |at: usize| line_ends.partition_point(|end| *end < at);
    let origin = |line| Origin::Line { path: path.to_owned(), line };
    let refused = |error: &toml::de::Error, problem: &str| {
        let line = line_of(error.span().map_or(0, |span| span.start));
        let wrong = toml.lines().nth(line).unwrap_or_default().trim();
        let problem = if wrong.contains(text::UNREADABLE) { NOT_UTF8.to_owned() } else { problem.to_owned() };
        let shown = match wrong.char_indices().nth(MAX_SHOWN_CHARS) {
            Some((end, _)) => format!("{}…", &wrong[..end]),
            None => wrong.to_owned(),
        };
        let error = Box::new(ConfigError::Syntax { problem, line: shown });
        ConfigError::At { place: origin(line + 1), error }
    };
    let spans = DeTable::parse(&toml).map_err(|error| refused(&error, error.message()))?;
    // The first pass leaves numbers as they are written. This one reads them.
    let table = toml.parse::<Table>().map_err(|error| refused(&error, "a number is too large"))?;
    let mut settings = Vec::new();
    flatten("", spans.get_ref(), &table, &|at| origin(line_of(at) + 1), &mut settings);
    let repaired = text::changed_lines(&written, &toml).into_iter().map(|(line, read)| (origin(line), read.to_owned()));
    Ok(Contents { settings, repaired: repaired.collect() })
}

/// A syntax error quotes at most so many characters of its line.
const MAX_SHOWN_CHARS: usize = 200;
const NOT_UTF8: &str = "has characters that are not UTF-8: save the file as UTF-8";

/// Lists the settings of a table and of those in it. `spans` is the same table, and knows where each key stands.
fn flatten(
    prefix: &str,
    spans: &DeTable<'_>,
    table: &Table,
    place: &impl Fn(usize) -> Origin,
    settings: &mut Vec<Setting>,
) {
    for (name, below) in spans {
        let key = format!("{prefix}{}", normal(name.get_ref()));
        let value = &table[name.get_ref().as_ref()];
        match (below.get_ref().as_table(), value) {
            (Some(spans), Value::Table(table)) if !table.is_empty() && key != known::LABELS => {
                flatten(&format!("{key}."), spans, table, place, settings);
            }
            _ => settings.push(Setting { key, value: value.clone(), place: place(name.span().start) }),
        }
    }
}

/// The settings that were taken so far.
#[derive(Default)]
struct Loading {
    defaults: Table,
    table: Table,
    places: BTreeMap<String, Origin>,
    names: BTreeMap<String, Name>,
    ignored: BTreeSet<&'static str>,
}

impl Loading {
    fn take(&mut self, Setting { key, value, place }: Setting) -> Result<(), ConfigError> {
        let wrong = |problem: String| ConfigError::value(&key, problem);
        if value.to_string().contains(text::UNREADABLE) {
            return Err(wrong(NOT_UTF8.to_owned()));
        }
        let is_empty_section = value.as_table().is_some_and(Table::is_empty) && key != known::LABELS;
        let is_section = |key| self.defaults.contains_key(key) || tikv::is_section(key);
        if is_empty_section && (is_section(&key) || tikv::meaning(&key, &value).is_some()) {
            return Ok(());
        }
        if let Some(label) = key.strip_prefix(known::LABELS).and_then(|rest| rest.strip_prefix('.')) {
            // A file has such a key in quotes: "labels.zone" = 5.
            if !value.is_str() {
                return Err(wrong(format!("is {value}, must be text")));
            }
            let labels = self.section("server").entry("labels").or_insert_with(|| Value::Table(Table::new()));
            labels.as_table_mut().expect("labels are a table").insert(label.to_owned(), value);
            return Ok(());
        }
        let ours = match known::find(&self.defaults, &key) {
            Some(Value::Table(_)) if key != known::LABELS => {
                return Err(wrong(format!("is {value}, must be a section: [{key}]")));
            }
            Some(_) => key.clone(),
            None => match tikv::meaning(&key, &value) {
                Some(Meaning::Same(ours)) => ours.to_owned(),
                Some(Meaning::Fulfilled) => return Ok(()),
                Some(Meaning::Ignored(name)) => {
                    self.ignored.insert(name);
                    return Ok(());
                }
                Some(Meaning::Refused) => {
                    return Err(wrong(format!("is {value}, which has no equal here: remove the key")));
                }
                None => return Err(known::unknown(&self.defaults, &key)),
            },
        };
        let sample = known::find(&self.defaults, &ours).expect("the key exists");
        let value = value::convert(&ours, sample, value).map_err(wrong)?;
        let (section, name) = ours.split_once('.').expect("settings are in sections");
        let value = check(section, name, value).map_err(wrong)?;
        let given = self.section(section).insert(name.to_owned(), value.clone());
        self.names.insert(ours.clone(), if ours == key { Name::Ours } else { Name::Tikv });
        let before = self.places.insert(ours.clone(), place.clone());
        match (before, given, &place) {
            (Some(before @ Origin::Line { .. }), Some(given), Origin::Line { .. }) if given != value => {
                Err(wrong(format!("is {value}, and {ours} is {given} by {before}: remove one of them")))
            }
            _ => Ok(()),
        }
    }

    fn section(&mut self, name: &str) -> &mut Table {
        let section = self.table.entry(name).or_insert_with(|| Value::Table(Table::new()));
        section.as_table_mut().expect("sections are tables")
    }
}

/// Checks one value by itself. Names of choices may be written in capitals.
fn check(section: &str, name: &str, value: Value) -> Result<Value, String> {
    let alone = |value: &Value| {
        let keys = Table::from_iter([(name.to_owned(), value.clone())]);
        Table::from_iter([(section.to_owned(), Value::Table(keys))]).try_into::<Config>()
    };
    let Err(error) = alone(&value) else { return Ok(value) };
    let small = value.as_str().map(|text| Value::String(text.to_lowercase()));
    if let Some(small) = small.filter(|small| alone(small).is_ok()) {
        return Ok(small);
    }
    let allowed = match error.message().split_once("expected ") {
        Some((_, allowed)) if !value.is_integer() => allowed.replace('`', "\""),
        _ => "smaller".to_owned(),
    };
    Err(format!("is {value}, must be {allowed}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::config::SAMPLE;

    fn load(file: &[u8], environment: &[(&str, &str)]) -> Result<Loaded, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("raftyard.toml");
        std::fs::write(&path, file).unwrap();
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        super::load(Some(&path), environment).map_err(|error| error.to_string())
    }

    #[test]
    fn a_syntax_error_quotes_only_the_start_of_a_long_line() {
        let file = format!("[server]\n= {}\n", "ü".repeat(100_000));
        let refusal = load(file.as_bytes(), &[]).err().unwrap();
        assert!(refusal.len() < 1000 && refusal.contains("üü…"), "{refusal}");
    }

    #[test]
    fn values_have_the_forms_that_people_write() {
        let file = r#"
            [server]
            labels = "zone=a, disk = ssd"
            pd-endpoints = "a:1, [::1]:2"
            grpc-threads = "3"
            max-message-bytes = "1.5 GB"
            reserve-percent = 7.0
            [raftstore]
            tick-ms = "1m30s"
            log-writer-thread = "True"
            region-split-size = "1_048_576"
            [state-engine]
            compression = "ZSTD"
            memtable-bytes = "64MiB"
        "#;
        let Config { server, raftstore, state_engine, .. } = load(file.as_bytes(), &[]).unwrap().config;
        assert_eq!((server.grpc_threads, server.max_message_bytes, server.reserve_percent), (3, 3 << 29, 7));
        assert_eq!(server.pd_endpoints, ["a:1", "[::1]:2"]);
        assert_eq!(
            server.labels.into_iter().map(|(key, value)| key + &value).collect::<Vec<_>>(),
            ["diskssd", "zonea"]
        );
        assert_eq!(
            (raftstore.tick_ms, raftstore.log_writer_thread, raftstore.region_split_size),
            (90_000, true, 1 << 20)
        );
        assert_eq!(
            (state_engine.compression, state_engine.memtable_bytes),
            (engine_rocks::Compression::Zstd, 64 << 20)
        );
    }

    #[test]
    fn the_environment_has_the_same_forms() {
        let variables = [
            ("RAFTYARD__SERVER__LABELS__RACK", "7"),
            ("RAFTYARD__SERVER__LABELS", "zone=a,disk=ssd"),
            ("RAFTYARD__SERVER__PD_ENDPOINTS", "a:1,b:2"),
            ("RAFTYARD__RAFTSTORE__STOP_TIMEOUT_MS", "10s"),
            ("RAFTYARD__LOG_ENGINE__MEMTABLE_BYTES", "64MiB"),
        ];
        let config = load(b"[server]\nlabels = { room = '1' }", &variables).unwrap().config;
        let labels: Vec<String> = config.server.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(labels, ["disk=ssd", "rack=7", "zone=a"]);
        assert_eq!(config.server.pd_endpoints, ["a:1", "b:2"]);
        assert_eq!((config.raftstore.stop_timeout_ms, config.log_engine.memtable_bytes), (10_000, 64 << 20));
        for (name, half) in [
            ("RAFTYARD__COORDINATOR__SPLIT_KEYS", "[g,p]"),
            ("RAFTYARD__COORDINATOR__SPLIT_KEYS", "\"g\",\"p\""),
            ("RAFTYARD__SERVER__LABELS", "{zone=a}"),
        ] {
            let refused = load(b"", &[(name, half)]).unwrap_err();
            assert!(refused.contains("must be"), "{refused}");
        }
        let refused = load(b"", &[("RAFTYARD__RAFTSTORE__TICK_MS", "soon")]).unwrap_err();
        assert!(
            refused.starts_with("environment variable RAFTYARD__RAFTSTORE__TICK_MS: raftstore.tick-ms is"),
            "{refused}"
        );
    }

    #[test]
    fn errors_name_all_places() {
        let file = "[server]\naddr = 46160\ngrpc-threads = -1\n\n[raftstore]\ntick-ms = '10 parsecs'\nraft-pollers = 'many'\n\
                    election-ticks = 5_000_000_000\n[state-engine]\ncompression = 'snappy'\n[sevrer]\naddr = 'a:1'\ndata-dir = 'd'";
        let refused = load(file.as_bytes(), &[]).unwrap_err();
        for (line, part) in [
            (2, "server.addr is 46160, must be text, such as \"127.0.0.1:20160\""),
            (3, "server.grpc-threads is -1, must be a whole number"),
            (
                6,
                "raftstore.tick-ms is \"10 parsecs\", must be a duration, such as 500 (milliseconds), \"10s\" or \"1m30s\"",
            ),
            (7, "raftstore.raft-pollers is \"many\", must be a whole number"),
            (8, "raftstore.election-ticks is 5000000000, must be smaller"),
            (10, "state-engine.compression is \"snappy\", must be one of \"none\", \"lz4\", \"zstd\""),
            (12, "sevrer does not exist; did you mean \"server\"?"),
        ] {
            assert!(refused.contains(&format!("raftyard.toml:{line}: {part}")), "{line} {part}: {refused}");
        }
        assert_eq!(refused.matches("sevrer").count(), 1, "{refused}");
        for (file, part) in [
            ("[server]\n\n[raftstore", "raftyard.toml:3: "),
            ("[raftstore]\ncompact-entries = 99999999999999999999", "raftyard.toml:2: a number is too large"),
            ("[raftstore]\ncompact-entries = 18446744073709551615", "raftyard.toml:2: a number is too large"),
            ("[server]\n'labels.zone' = 5", "raftyard.toml:2: server.labels.zone is 5, must be text"),
        ] {
            let refused = load(file.as_bytes(), &[]).unwrap_err();
            assert!(refused.contains(part), "{part}: {refused}");
        }
    }

    #[test]
    fn checks_name_the_place_unless_a_flag_has_changed_the_value() {
        let mut loaded = load(b"[server]\nreserve-percent = 51\n[state-engine]\nblock-bytes = 1", &[]).unwrap();
        let refused = loaded.validate().unwrap_err().to_string();
        assert!(refused.contains("raftyard.toml:2: server.reserve-percent is 51, must be 0 to 50; "), "{refused}");
        assert!(
            refused.contains("raftyard.toml:4: state-engine.block-bytes is 1, must be 1024 to 4194304"),
            "{refused}"
        );
        loaded.config.server.reserve_percent = 52;
        let refused = loaded.validate().unwrap_err().to_string();
        assert!(refused.starts_with("server.reserve-percent is 52"), "{refused}");
    }

    const STORE: &str = r#"# A store.
[server]
addr = "127.0.0.1:24160" # for clients
data-dir = "/srv/raftyard"
pd-endpoints = ["127.0.0.1:2379", "127.0.0.1:2380"]

[log-engine]
memtable-bytes = 67108864

[raftstore]
tick-ms = 100
log-writer-thread = true
"#;

    /// Changes each line that holds a setting: its key, and its value.
    fn settings(text: &str, change: impl Fn(&str, &str) -> String) -> String {
        let line = |line: &str| match line.split_once(" = ") {
            Some((key, value)) if !line.starts_with('#') => change(key, value),
            _ => line.to_owned(),
        };
        text.lines().map(line).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn files_mean_the_same_however_they_are_saved() {
        let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for text in [STORE, SAMPLE] {
            let clean = load(text.as_bytes(), &[]).unwrap().config;
            let number = |value: &str| value.parse::<u64>().is_ok();
            let quoted = |key: &str, value: &str| {
                if number(value) { format!("{key} = \"{value}\"") } else { format!("{key} = {value}") }
            };
            let variants: [(&str, Vec<u8>); 19] = [
                ("byte-order mark", format!("\u{feff}{text}").into()),
                ("UTF-16", utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)),
                ("UTF-16, the other order", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
                ("UTF-16 without a mark", utf16(text, u16::to_le_bytes)),
                ("Latin-1 in a comment", [b"# gr\xFCn\n", text.as_bytes()].concat()),
                ("CRLF", text.replace('\n', "\r\n").into()),
                ("CR", text.replace('\n', "\r").into()),
                ("no end of the last line", text.trim_end().into()),
                ("tabs", text.replace(" = ", "\t=\t").into()),
                ("spaces that do not break", text.replace(" = ", "\u{a0}=\u{a0}").into()),
                ("spaces in front", text.lines().map(|line| format!("\u{a0} {line}\n")).collect::<String>().into()),
                ("curly quotes", settings(text, |key, value| format!("{key} = {}", value.replace('"', "”"))).into()),
                ("single quotes", settings(text, |key, value| format!("{key} = {}", value.replace('"', "'"))).into()),
                (
                    "no quotes",
                    settings(text, |key, value| {
                        let is_empty = value.starts_with("\"\"");
                        format!("{key} = {}", if is_empty { value.to_owned() } else { value.replace('"', "") })
                    })
                    .into(),
                ),
                ("capitals", settings(text, |key, value| format!("{} = {value}", key.to_uppercase())).into()),
                ("underscores", settings(text, |key, value| format!("{} = {value}", key.replace('-', "_"))).into()),
                ("colons", settings(text, |key, value| format!("{key}: {value}")).into()),
                ("numbers in quotes", settings(text, quoted).into()),
                ("another unit", text.replace("67108864", "\"64MiB\"").replace("= 100\n", "= '0.1s'\n").into()),
            ];
            for (name, bytes) in variants {
                match load(&bytes, &[]) {
                    Ok(loaded) => assert_eq!(loaded.config, clean, "{name}"),
                    Err(refused) => panic!("{name}: {refused}"),
                }
            }
        }
    }

    #[test]
    fn what_may_mean_two_things_is_refused() {
        for (file, part) in [
            (
                &b"[server]\ndata-dir = '/srv/gr\xFCn'"[..],
                "raftyard.toml:2: server.data-dir has characters that are not UTF-8",
            ),
            (
                b"[log-engine]\nmemtable-bytes = '67,108,864'",
                "raftyard.toml:2: log-engine.memtable-bytes is \"67,108,864\"",
            ),
            (
                b"[log-engine]\nmemtable-bytes = 67.108.864",
                "raftyard.toml:2: log-engine.memtable-bytes is \"67.108.864\"",
            ),
            (b"[server]\ndata-dir = /srv/data#1", "raftyard.toml:2: "),
            (
                b"[server]\naddr = 'a:1'\nADDR = 'b:1'",
                "raftyard.toml:3: server.addr is \"b:1\", and server.addr is \"a:1\" by",
            ),
        ] {
            let refused = load(file, &[]).unwrap_err();
            assert!(refused.contains(part), "{part}: {refused}");
        }
    }

    #[test]
    fn a_slip_beside_a_value_does_not_become_a_part_of_it() {
        for line in [
            "data-dir = /srv/ry ; the big disk",
            "data-dir = /srv/ry;",
            "data-dir = /srv/ry // the big disk",
            "data-dir = /srv/ry, // the big disk",
            "data-dir = /srv/ry -- the big disk",
            "data-dir = /srv/ry /* the big disk */",
            "data-dir = /srv/ry (the big disk)",
            "data-dir = /srv/ry\"",
            "data-dir = /srv/ry”",
            "data-dir = “/srv/ry # the big disk",
            "data-dir = `/srv/ry`",
            "data-dir = /srv/ry,",
            "data-dir == /srv/ry",
            "data-dir := /srv/ry",
            "data-dir => /srv/ry",
            "labels = { zone = a ; east }",
            "pd-endpoints = [a:1\", \"b:2\"]",
        ] {
            let refused = load(format!("[server]\n{line}\n").as_bytes(), &[]).unwrap_err();
            assert!(refused.contains("raftyard.toml:2: "), "{line}: {refused}");
        }
    }

    #[test]
    fn a_list_without_quotes_may_end_with_a_comma() {
        for line in ["pd-endpoints = a:1, b:2", "pd-endpoints = a:1", "labels = zone=a"] {
            assert_eq!(valid(&format!("[server]\n{line},\n")).config, valid(&format!("[server]\n{line}\n")).config);
        }
    }

    #[test]
    fn each_line_that_is_not_toml_gets_a_warning() {
        let loaded = valid("[server]\raddr = 'a:1'\rdata-dir = /srv/big disk\rpd-endpoints: a:1, [::1]:2\r");
        let warnings = loaded.warnings();
        let warnings: Vec<&str> = warnings.iter().map(|text| text.split_once("raftyard.toml:").unwrap().1).collect();
        let expected = [
            "3 is not TOML, and was read as: data-dir = \"/srv/big disk\"",
            "4 is not TOML, and was read as: pd-endpoints= \"a:1, [::1]:2\"",
        ];
        assert_eq!(warnings, expected);
    }

    #[test]
    fn an_endless_file_is_refused() {
        let refused = super::load(Some(Path::new("/dev/zero")), []).unwrap_err().to_string();
        assert!(refused.contains("larger than 1 MiB"), "{refused}");
    }

    #[test]
    fn a_file_of_tikv_is_taken_where_it_means_the_same() {
        let file = r#"
            log-level = "warn"
            [log.file]
            filename = "/var/log/store.log"
            max-days = 7
            [server]
            addr = "0.0.0.0:20160"
            advertise-addr = "10.0.0.1:20160"
            grpc-concurrency = 5
            labels = { zone = "a" }
            [storage]
            data-dir = "/srv/store"
            api-version = 1
            scheduler-worker-pool-size = 4
            [storage.block-cache]
            capacity = "1GB"
            [pd]
            endpoints = ["10.0.0.9:2379"]
            [raftstore]
            raft-base-tick-interval = "1s"
            capacity = 0
            [coprocessor]
            region-split-size = "96MiB"
            [readpool.unified]
            [rocksdb]
            max-open-files = 40960
            [rocksdb.defaultcf]
            write-buffer-size = "128MB"
        "#;
        let Loaded { config, ignored, .. } = load(file.as_bytes(), &[]).unwrap();
        assert_eq!((config.log.level.as_str(), config.log.file.as_str()), ("warn", "/var/log/store.log"));
        assert_eq!((config.server.grpc_threads, config.server.labels["zone"].as_str()), (5, "a"));
        assert_eq!((config.server.data_dir.as_path(), config.server.pd_endpoints.len()), (Path::new("/srv/store"), 1));
        assert_eq!((config.raftstore.tick_ms, config.raftstore.region_split_size), (1000, 96 << 20));
        assert_eq!(config.state_engine.block_cache_bytes, 1 << 30);
        let expected = ["log.file.max-days", "rocksdb", "storage.scheduler-worker-pool-size"];
        assert_eq!(ignored.into_iter().collect::<Vec<_>>(), expected);
    }

    /// A file that a process starts with.
    fn valid(file: &str) -> Loaded {
        let loaded = load(file.as_bytes(), &[]).unwrap();
        loaded.validate().unwrap_or_else(|error| panic!("{file}: {error}"));
        loaded
    }

    #[test]
    fn endpoints_may_have_a_scheme() {
        let loaded = valid("[pd]\nendpoints = ['http://a:1', 'http://[::1]:2/', 'c:3']");
        assert_eq!(loaded.config.server.endpoints(), ["a:1", "[::1]:2", "c:3"]);
        assert!(loaded.warnings().is_empty());
        let loaded = valid("[pd]\nendpoints = ['https://a:1']");
        assert_eq!(loaded.config.server.endpoints(), ["a:1"]);
        assert!(loaded.warnings()[0].contains("https://a:1 is not encrypted"));
        assert!(load(b"[pd]\nendpoints = ['ftp://a:1']", &[]).unwrap().validate().is_err());
    }

    #[test]
    fn sizes_follow_from_the_split_size() {
        const MIB: u64 = 1 << 20;
        for (file, expected) in [
            ("coprocessor.region-split-size = '512MB'", [768 * MIB, 5_120_000, 7_680_000, 32 * MIB]),
            ("coprocessor.region-split-size = '96MB'", [144 * MIB, 960_000, 1_440_000, 6 * MIB]),
            ("coprocessor.region-split-size = '1KB'", [1536, 16, 24, 64]),
            ("coprocessor.region-split-keys = 5_000_000", [384 * MIB, 5_000_000, 7_500_000, 16 * MIB]),
            (
                "[coprocessor]\nregion-split-size = '1GB'\nregion-max-size = '1GB'\nregion-max-keys = 3_000_000",
                [1024 * MIB + 1, 2_000_000, 3_000_000, 64 * MIB],
            ),
            // Our own key changes only the defaults that cannot stay.
            ("raftstore.region-split-size = '96MB'", [384 * MIB, 2_560_000, 3_840_000, 16 * MIB]),
            ("raftstore.region-split-size = '1GB'", [1536 * MIB, 2_560_000, 3_840_000, 16 * MIB]),
            ("[raftstore]\nregion-split-size = '1GB'\nregion-max-size = 0", [0, 2_560_000, 3_840_000, 16 * MIB]),
        ] {
            let store = valid(file).config.raftstore;
            let found =
                [store.region_max_size, store.region_split_keys, store.region_max_keys, store.region_split_check_diff];
            assert_eq!(found, expected, "{file}");
        }
    }

    #[test]
    fn ticks_of_tikv_without_their_length_are_a_warning() {
        let warnings = |keys: &str| valid(&format!("[raftstore]\n{keys}")).warnings().concat();
        assert!(warnings("raft-election-timeout-ticks = 20").contains("= 20 means 1000 ms here and 20 s in TiKV"));
        assert!(warnings("raft-heartbeat-ticks = 3").contains("raft-heartbeat-ticks = 3 means 150 ms"));
        assert_eq!(warnings("raft-election-timeout-ticks = 20\nraft-base-tick-interval = '1s'"), "");
        // The waits that are counted in election timeouts grow with it.
        assert_eq!(warnings("election-ticks = 400"), "");
    }

    #[test]
    fn what_tikv_does_and_raftyard_does_not_is_refused_at_once() {
        let file = "[storage]\napi-version = 2\nenable-ttl = true\ndata-dri = 'x'\n[security.encryption]\n\
                    data-encryption-method = 'aes128-ctr'\n[raftstore]\nprevote = false";
        let refused = load(file.as_bytes(), &[]).unwrap_err();
        for part in [
            "raftyard.toml:2: storage.api-version is 2, which has no equal here: remove the key",
            "raftyard.toml:4: storage.data-dri does not exist; did you mean \"storage.data-dir\"?",
            "raftyard.toml:6: security.encryption.data-encryption-method is \"aes128-ctr\", which has no equal here",
        ] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        assert_eq!(refused.matches("raftyard.toml").count(), 3, "{refused}");
    }
}
