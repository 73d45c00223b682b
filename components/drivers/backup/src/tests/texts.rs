//! JSON lines and CSV.

use std::io::{BufRead, BufReader, Read, repeat};

use bytes::Bytes;
use futures::executor::block_on;
use types::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use types::seed::Rng;
use types::{ClusterKind, ColumnFamily};

use super::model::{Model, some_model};
use crate::error::Result;
use crate::text::json_line;
use crate::{ExportOptions, FAILED_EXPORT, Notation, Record, Records, TextOptions, export, import};

/// A small buffer lets line ends and characters fall on its border.
fn records(input: impl Read + Send, notation: Notation, has_header: bool) -> Result<Vec<Record>> {
    read_with(
        BufReader::with_capacity(7, input),
        &TextOptions { notation, no_header: !has_header, ..Default::default() },
    )
}

fn read_with(input: impl BufRead + Send, options: &TextOptions) -> Result<Vec<Record>> {
    Records::new(Box::new(input), options, ClusterKind::Raw).map(|row| Ok(row?.record)).collect()
}

fn read(text: impl AsRef<[u8]>) -> Result<Vec<Record>> {
    records(text.as_ref(), Notation::Text, true)
}

/// The pairs of a text as `a=1 b=2`, or the words of its error.
fn outcome(text: &str, options: &TextOptions) -> String {
    let pair = |record: &Record| format!("{}={}", record.key.escape_ascii(), record.value.escape_ascii());
    match read_with(text.as_bytes(), options) {
        Ok(records) => records.iter().map(pair).collect::<Vec<_>>().join(" "),
        Err(error) => error.to_string(),
    }
}

fn without_header(separator: Option<char>) -> TextOptions {
    TextOptions { no_header: true, separator, ..Default::default() }
}

#[test]
fn files_are_read_as_people_save_them() {
    for text in [
        "key,value\na,1\nb,é 2",
        "\u{feff}Key;Value\r\na;1\r\nb;é 2\r\n;\r\n\r\n",
        "sep=;\nkey;value\na;1\nb;é 2\n",
        "value\tkey\r1\ta\ré 2\tb\r",
        "Prices,,\n,,\n\"key\",\"value\",\n\"a\",\"1\",\nb,é 2,\n",
        "key , value\na , 1\n\"b\" , \"é 2\" \n",
        "key_hex|Value Hex|cf\n61|0x31|\n62|c3A92032|default\n",
        "\n {\"key\": \"a\", \"value\": 1}\r\n\n{\"value\":\"\\u00e9 2\",\"key_hex\":\"62\"}",
    ] {
        assert_eq!(read(text), Ok(vec![Record::new("a", "1"), Record::new("b", "é 2")]), "{text:?}");
    }
    for (text, notation, has_header, key, value) in [
        ("key,value\n\"\",\n", Notation::Text, true, "", ""),
        ("key,value\n a ,5\" \\n\n", Notation::Text, true, " a ", "5\" \\n"),
        ("key,value\n61,62\n", Notation::Hex, true, "a", "b"),
        ("{user}:1,\"x;\ny\"\n", Notation::Text, false, "{user}:1", "x;\ny"),
        ("key\tvalue\n \t \n\t\n  \n", Notation::Text, true, " ", " "),
        ("key\tvalue\n", Notation::Text, false, "key", "value"),
        ("{\"key\":7.50,\"value\":{\"a\": [1]}}", Notation::Text, true, "7.50", "{\"a\": [1]}"),
    ] {
        assert_eq!(records(text.as_bytes(), notation, has_header), Ok(vec![Record::new(key, value)]), "{text:?}");
    }
    assert_eq!((read(""), read("key,value\n")), (Ok(Vec::new()), Ok(Vec::new())));
}

#[test]
fn a_bad_line_is_named_by_its_number() {
    let long_key = format!("key,value\n{},1\n", "k".repeat(MAX_KEY_BYTES + 1));
    for (text, wanted) in [
        (&b"a,1\nb,2\n"[..], "line 1: no header"),
        (b"# users\n{\"key\":\"a\",\"value\":\"1\"}\n", "line 2: JSON begins here"),
        (b"\nnames\nonly\n", "line 2: no header"),
        (b"key,value,ttl\n", "line 1: \"ttl\" is unknown"),
        (b"key,key_hex,value\n", "line 1: in the header, the key is given twice"),
        (b"key\na\n", "line 1: in the header, it has no value"),
        (b"key,value\r\n\"a\r\nb\",1\r\nc,1,5\r\n", "line 4: cell 3 has no column"),
        (b"key,value\na\n", "line 2: it has no value"),
        (b"key,value\n,1\n", "line 2: its key is empty"),
        (b"key,value\na,1\nKey,Value\n", "line 3: it repeats the header"),
        (b"key,value\na,\"1\nb,2\n", "line 2: a quote never closes"),
        (b"key,value\na,\"1\"2\n", "line 2: text follows a closing quote"),
        (b"key,value\na,caf\xE9\n", "line 2: it is no text in UTF-8"),
        (b"key_hex,value\nabc,1\n", "line 2: the key \"abc\" is not hex"),
        (b"key,value,cf\na,1,\x1B[2J\n", "line 2: \"\\u{1b}[2J\" is no column family"),
        (b"key,value,cf\n\"\",1,write\n", "line 2: the empty key of column family write"),
        (long_key.as_bytes(), "line 2: the key has 16385 bytes"),
        (b"\xFF\xFEk\0e", "line 1: the file is in UTF-16"),
        (b"[{\"key\":\"a\",\"value\":\"1\"}]", "line 1: it is no JSON object"),
        (b"{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"val", "line 2: it is no JSON object"),
        (b"{\"key\":\"a\",\"value\":null}", "line 1: \"value\" is null"),
        (b"{\"key\":\"a\",\"value\":\"1\",\"cf\":\"lock\",\"key\":\"b\"}", "line 1: the key is given twice"),
        (b"{\"key\":\"\\ud800\",\"value\":\"1\"}", "line 1: \"key\" has half of a surrogate pair"),
    ] {
        let words = read(text).unwrap_err().to_string();
        assert!(words.starts_with(wanted), "{wanted:?} is not in {words:?}");
    }
    let endless = read_with(BufReader::new(repeat(b'a')), &TextOptions::default());
    assert!(endless.unwrap_err().to_string().starts_with("line 1: it is longer than"));
}

#[test]
fn a_separator_in_doubt_must_be_named() {
    for (text, pairs) in [
        ("a,\nb,2\n", "a= b=2"),
        ("a,\"x;y\"\nb,2\n", "a=x;y b=2"),
        ("\"a|b\";1\n", "a|b=1"),
        ("a\t{\"x\":1,\"y\":2}\n", r#"a={\"x\":1,\"y\":2}"#),
    ] {
        assert_eq!(outcome(text, &without_header(None)), pairs);
    }
    for (text, separator, pairs) in [
        ("user|1,\nuser|2,Ada\n", ',', "user|1= user|2=Ada"),
        ("Doe, J\t\nRoe, K\t42\n", '\t', "Doe, J= Roe, K=42"),
        ("a;1,5\n", ';', "a=1,5"),
        ("a;1,5;\n", ';', "a=1,5"),
        ("a,b;c\n", ',', "a=b;c"),
        ("a;b,\"c\"\n", ',', "a;b=c"),
        ("a 1\nb \n", ' ', "a=1 b="),
    ] {
        assert!(outcome(text, &without_header(None)).contains("give --separator"), "{text:?}");
        assert_eq!(outcome(text, &without_header(Some(separator))), pairs);
    }
    let colon = TextOptions { separator: Some(':'), ..Default::default() };
    assert_eq!(outcome("value:key\n1,5:a\n", &colon), "a=1,5");
    assert!(outcome("sep=;\nkey;value\n", &colon).starts_with("line 1: it names another separator"));
}

#[test]
fn a_table_without_a_header_is_read_right_or_refused() {
    let mut accepted = 0;
    for seed in 0..5000 {
        let rng = &mut Rng::new(seed);
        let separator = [',', ';', '\t', '|'][rng.below(4) as usize];
        let word = |rng: &mut Rng| -> String {
            (0..rng.below(4)).map(|_| ['a', '1', ',', ';', '\t', '|', '"'][rng.below(7) as usize]).collect()
        };
        let pairs: Vec<_> = (0..=rng.below(3)).map(|_| (format!("k{}", word(rng)), word(rng))).collect();
        let cell = |text: &String| match text.contains([separator, '"']) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text.clone(),
        };
        let text: String =
            pairs.iter().map(|(key, value)| format!("{}{separator}{}\n", cell(key), cell(value))).collect();
        let expected: Vec<_> = pairs.into_iter().map(|(key, value)| Record::new(key, value)).collect();
        if let Ok(guessed) = read_with(text.as_bytes(), &without_header(None)) {
            accepted += 1;
            assert_eq!(guessed, expected, "seed {seed}: {text:?}");
        }
        assert_eq!(read_with(text.as_bytes(), &without_header(Some(separator))), Ok(expected), "seed {seed}: {text:?}");
    }
    assert!(accepted > 1000, "{accepted}");
}

#[test]
fn joined_files_are_read_right_or_refused() {
    for (second, wanted) in [
        ("\"key\",\"value\"\n\"b\",\"2\"\n", "line 3: it repeats the header"),
        ("\u{feff}\"key\",\"value\"\nb,2\n", "line 3: it repeats the header"),
        ("value,key\n2,b\n", "line 3: it repeats the header"),
        ("key_hex,value\n62,2\n", "line 3: it repeats the header"),
        ("key;value\nb;2,5\n", "line 3: it has no value"),
        ("sep=,\nb,2\n", "line 3: another file begins here"),
        ("{\"key\": \"b\", \"value\": \"2\"}\n", "line 3: JSON begins here"),
        ("\u{feff}\u{feff}\"b\",2\n\u{feff}\n", "a=1 b=2"),
    ] {
        let words = outcome(&format!("key,value\na,1\n{second}"), &TextOptions::default());
        assert!(words.starts_with(wanted), "{wanted:?} is not in {words:?}");
    }
    assert_eq!(outcome("\u{feff}a,1\n\u{feff}b,2\n", &without_header(None)), "a=1 b=2");
    assert_eq!(read("key,value\n\"\u{feff}a\",\"\n\u{feff}\""), Ok(vec![Record::new("\u{feff}a", "\n\u{feff}")]));
}

#[test]
fn only_the_named_columns_are_ignored() {
    let options = TextOptions { ignored: ["remarks", "Made at", ""].map(String::from).into(), ..Default::default() };
    for (text, wanted) in [
        (",key,Remarks,value\n0,a,\"x,\ny\",1\n1,b,,2\n", "a=1 b=2"),
        (r#"{"remarks":null,"made_at":[],"Remarks":1,"":2,"key":"a","value":1}"#, "a=1"),
        ("key,value,ttl\n", "line 1: \"ttl\" is unknown"),
        ("key,value,remarks\na,1,5,\n", "line 2: cell 4 has no column"),
        ("key,value,\"remarks\nx,y\"\n", "line 1: a name of the header goes on"),
    ] {
        let words = outcome(text, &options);
        assert!(words.starts_with(wanted), "{wanted:?} is not in {words:?}");
    }
}

#[test]
fn a_cut_line_of_an_export_is_refused() {
    let line = String::from_utf8(json_line(&Record::new("a", "}\"{"), 0, Notation::Text)).unwrap();
    for cut in 1..line.len() - 1 {
        let words = outcome(&format!("{line}{}", &line[..cut]), &TextOptions::default());
        assert!(words.starts_with("line 2") && words.contains("it is cut"), "{words}");
    }
    for cut in 0..=line.len() {
        let words = outcome(&format!("{line}{}{FAILED_EXPORT}\n", &line[..cut]), &TextOptions::default());
        assert!(words.contains("the export has failed"), "{words}");
    }
}

fn some_text(rng: &mut Rng, most: u64) -> String {
    let words =
        ["a", "é", "😀", " ", "\"", ",", ";", "\t", "\n", "\r", "key", "value", "{", "}", ":", "\\", "\0", "0F"];
    (0..rng.below(most)).map(|_| words[rng.below(words.len() as u64) as usize]).collect()
}

#[test]
fn any_table_comes_back_in_any_dialect_and_encoding() {
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let separator = [",", ";", "\t", "|"][rng.below(4) as usize];
        let end = ["\n", "\r\n", "\r"][rng.below(3) as usize];
        let mut pairs: Vec<_> = (0..rng.below(6)).map(|_| (some_text(rng, 5), some_text(rng, 5))).collect();
        // Such a row is the header of a joined file.
        pairs.retain(|(key, value)| !matches!((key.trim(), value.trim()), ("key", "value") | ("value", "key")));
        let mut text = format!("{}key{separator}value", if rng.one_in(2) { "\u{feff}" } else { "" });
        for (key, value) in &pairs {
            let [key, value] = [key, value].map(|cell| {
                match cell.chars().all(|letter| "aé😀{".contains(letter)) && !cell.is_empty() {
                    true => cell.clone(),
                    false => format!("\"{}\"", cell.replace('"', "\"\"")),
                }
            });
            text += &format!("{end}{key}{separator}{value}");
        }
        text += if rng.one_in(2) { end } else { "" };
        let bytes = match rng.below(3) {
            0 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            1 => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            _ => text.clone().into_bytes(),
        };
        let expected = pairs.into_iter().map(|(key, value)| Record::new(key, value)).collect();
        assert_eq!(read(bytes), Ok(expected), "seed {seed}: {text:?}");
    }
}

#[test]
fn no_text_makes_the_reader_panic() {
    let mut accepted = 0;
    for seed in 0..20_000 {
        let rng = &mut Rng::new(seed);
        let start = ["", "key,value\n", "key; value\n", "sep=é\n", "{\"key\":"][rng.below(5) as usize];
        let text = start.to_owned() + &some_text(rng, 12);
        match records(text.as_bytes(), Notation::Text, !rng.one_in(4)) {
            Ok(records) => accepted += records.len(),
            Err(error) => assert!(error.to_string().starts_with("line "), "seed {seed}: {error}"),
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn any_export_is_imported() {
    for seed in 0..100 {
        let rng = &mut Rng::new(seed);
        let source = some_model(rng);
        let target = Model::default();
        let mut text = Vec::new();
        let pair =
            |rng: &mut Rng| ((ColumnFamily::Lock, Bytes::from(some_text(rng, 5))), Bytes::from(some_text(rng, 9)));
        source.state().data.extend((0..20).map(|_| pair(rng)));
        let notation = if rng.one_in(2) { Notation::Text } else { Notation::Hex };
        let exported =
            block_on(export(&source.cluster(), &ExportOptions { notation, ..Default::default() }, &mut text));
        let mut records = read(&text).unwrap().into_iter().map(|record| Ok(record.into()));
        assert_eq!(block_on(import(&target.cluster(), &mut records, 0, None)), exported, "seed {seed}");
        assert_eq!(target.data(), source.data(), "seed {seed}");
    }
}

#[test]
fn the_largest_pair_fits_a_line() {
    for byte in [1, b'"'] {
        let record = Record {
            family: ColumnFamily::Write,
            ..Record::new(vec![byte; MAX_KEY_BYTES], vec![byte; MAX_VALUE_BYTES])
        };
        let line = json_line(&record, 0, Notation::Text);
        assert!(read_with(&line[..], &TextOptions::default()) == Ok(vec![record]));
    }
    let escaped = format!(r#"{{"key":"a","value":"{}"}}"#, r"\u003c".repeat(MAX_VALUE_BYTES / 2));
    let record = Record::new("a", vec![b'<'; MAX_VALUE_BYTES / 2]);
    assert!(read_with(escaped.as_bytes(), &TextOptions::default()) == Ok(vec![record]));
}
