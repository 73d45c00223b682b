#![allow(clippy::unwrap_used)]
use overview::balance::Op;
use types::seed::Rng;

use super::*;

const LOGS: &str = r#"{
  "id": "logs",
  "from": "grün\\x00",
  "to": "log0",
  "replicas": 5,
  "label_constraints": [{"key": "disk", "op": "notIn", "values": ["hdd"]}],
  "leader_constraints": [{"key": "main", "op": "exists"}]
}"#;

fn rules(file: impl AsRef<[u8]>) -> Vec<Rule> {
    read(file.as_ref(), Notation::Escaped).unwrap()
}

fn refusal(file: impl AsRef<[u8]>) -> String {
    read(file.as_ref(), Notation::Escaped).unwrap_err().to_string()
}

#[test]
fn more_rules_than_a_cluster_takes_are_refused_with_their_file() {
    let rule = |id: usize| format!(r#"{{"id": "{id}", "replicas": 1}}"#);
    let file = |count: usize| format!("[{}]", Vec::from_iter((0..count).map(rule)).join(","));
    assert_eq!(rules(file(256)).len(), 256);
    assert!(refusal(file(257)).starts_with("257 rules are more than 256"));
}

#[test]
fn a_rule_is_read_as_people_save_it() {
    let logs = Rule {
        id: "logs".to_owned(),
        start_key: HexBytes("grün\0".into()),
        end_key: HexBytes("log0".into()),
        replicas: 5,
        label_constraints: vec![Constraint { key: "disk".to_owned(), op: Op::NotIn, values: vec!["hdd".to_owned()] }],
        leader_constraints: vec![Constraint { key: "main".to_owned(), op: Op::Exists, values: Vec::new() }],
    };
    let windows = format!("\u{feff}\r\n[{}]\r\n\r\n", LOGS.replace('\n', "\r\n"));
    for file in [LOGS, &windows, &format!("\u{feff}{LOGS}")] {
        assert_eq!(rules(file), std::slice::from_ref(&logs));
    }
    assert_eq!(rules(r#"{"id": "all", "replicas": 1}"#)[0].range(), types::KeyRange::new("", ""));
    assert_eq!(rules("[]"), []);
}

#[test]
fn only_from_and_to_depend_on_the_notation() {
    let file = br#"{"id": "a", "from": "61", "end_key": "7a", "replicas": 3}"#;
    let range = |keys| read(&file[..], keys).unwrap()[0].range();
    assert_eq!(range(Notation::Escaped), types::KeyRange::new("61", "z"));
    assert_eq!(range(Notation::Hex), types::KeyRange::new("a", "z"));
}

#[test]
fn other_encodings_are_refused_with_the_way_out() {
    for text in [LOGS.to_owned(), format!("\u{feff}{LOGS}")] {
        for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<u8> = text.encode_utf16().flat_map(bytes_of).collect();
            assert_eq!(refusal(file), "the file is in UTF-16 or UTF-32: save it as UTF-8");
        }
    }
    let latin: Vec<u8> = LOGS.chars().map(|letter| letter as u8).collect();
    assert_eq!(refusal(latin), "line 3 is not UTF-8: save the file as UTF-8");
    assert!(read(io::repeat(b' '), Notation::Escaped).unwrap_err().to_string().contains("more than 8 MiB"));
}

#[test]
fn a_refusal_has_the_reason_and_the_position() {
    let with = |old: &str, new: &str| LOGS.replace(old, new);
    for (file, parts) in [
        (with("replicas", "count"), ["unknown field `count`", "line 5"]),
        (with("\"values\"", "\"value\""), ["unknown field `value`", "line 6"]),
        (with("notIn", "not in"), ["`notIn`", "line 6"]),
        (with("5", "-1"), ["`-1`, expected a whole number", "line 5"]),
        (with("\"replicas\": 5,", ""), ["missing field `replicas`", "line 8"]),
        (with("\"to\"", "\"from\""), ["duplicate field `from`", "line 4"]),
        (with("\"to\"", "\"end_key\""), ["no key in hex", "line 4"]),
        (with(r"\\x00", r"\x00"), ["each backslash twice", "line 3"]),
        (with("]\n}", "],\n}"), ["no comma before", "line 8"]),
        (format!("{LOGS}\n{LOGS}"), ["into one list", "line 9"]),
        (with("x00", "q"), ["rule 1 (\"logs\"): in from", "invalid escape after byte 5"]),
        (with("log0", "a"), ["rule 1", "no key lies in its range"]),
        (with("\"to\": \"log0\"", "\"start_key\": \"\""), ["rule 1", "from and start_key"]),
        (format!("[{LOGS}, {LOGS}]"), ["rule 2", "the same id"]),
        ("\u{feff} \r\n".to_owned(), ["is empty", "such as"]),
        ("3".to_owned(), ["expected a rule", "line 1"]),
    ] {
        let said = refusal(&file);
        assert!(parts.iter().all(|part| said.contains(part)), "{said}\n{file}");
    }
}

fn any_text(rng: &mut Rng) -> String {
    let letters = ['a', 'Z', '0', ' ', '"', '\\', '/', '\n', '\0', '\u{7f}', '\u{9b}', 'ü', '東', '\u{feff}'];
    (0..rng.below(5)).map(|_| letters[rng.below(letters.len() as u64) as usize]).collect()
}

fn any_key(rng: &mut Rng) -> Vec<u8> {
    if rng.one_in(2) { any_text(rng).into_bytes() } else { (0..rng.below(5)).map(|_| rng.below(256) as u8).collect() }
}

fn any_constraints(rng: &mut Rng) -> Vec<Constraint> {
    let constraint = |rng: &mut Rng| Constraint {
        key: any_text(rng),
        op: [Op::In, Op::NotIn, Op::Exists, Op::NotExists][rng.below(4) as usize],
        values: (0..rng.below(3)).map(|_| any_text(rng)).collect(),
    };
    (0..rng.below(3)).map(|_| constraint(rng)).collect()
}

fn any_rules(rng: &mut Rng) -> Vec<Rule> {
    let rule = |number| Rule {
        id: format!("{number}{}", any_text(rng)),
        start_key: HexBytes(any_key(rng).into()),
        end_key: HexBytes(any_key(rng).into()),
        replicas: rng.below(8) as usize,
        label_constraints: any_constraints(rng),
        leader_constraints: any_constraints(rng),
    };
    (0..3).map(rule).filter(|rule| !rule.range().is_empty()).collect()
}

#[test]
fn every_written_file_is_read_back() {
    for seed in 0..500 {
        let expected = any_rules(&mut Rng::new(seed));
        let text = write(&expected, Notation::Escaped);
        let hex = write(&expected, Notation::Hex);
        assert!(!text.contains(|letter: char| letter.is_control() && letter != '\n'), "seed {seed}");
        for (file, keys) in [(&text, Notation::Escaped), (&hex, Notation::Escaped), (&hex, Notation::Hex)] {
            assert_eq!(read(file.as_bytes(), keys).unwrap(), expected, "seed {seed}");
        }
    }
}

#[test]
fn a_damaged_file_is_refused_or_gives_sound_rules() {
    let mut refused = 0;
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let mut file = write(&any_rules(rng), Notation::Escaped).into_bytes();
        let at = rng.below(file.len() as u64) as usize;
        match rng.below(3) {
            0 => file.truncate(at),
            1 => _ = file.remove(at),
            _ => file[at] = rng.below(256) as u8,
        }
        match read(&file[..], Notation::Escaped) {
            Ok(read) => assert_eq!(rules(write(&read, Notation::Hex)), read, "seed {seed}"),
            Err(fault) => {
                let said = fault.to_string();
                assert!(
                    ["line ", "rule ", "the file "].iter().any(|place| said.contains(place)),
                    "seed {seed}: {said}"
                );
                refused += 1;
            }
        }
    }
    assert!((1000..2000).contains(&refused), "{refused}");
}
