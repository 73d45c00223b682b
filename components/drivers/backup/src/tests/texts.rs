//! JSON lines and CSV.

use std::io::{BufReader, Read, repeat};

use bytes::Bytes;
use futures::executor::block_on;
use types::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use types::seed::Rng;
use types::{ClusterKind, ColumnFamily, KeyRange};

use super::model::{Model, some_model};
use crate::error::Result;
use crate::text::json_line;
use crate::{Notation, Record, Records, export, import};

/// A small buffer lets line ends and characters fall on its border.
fn records(input: impl Read + Send, notation: Notation, has_header: bool) -> Result<Vec<Record>> {
    Records::new(Box::new(BufReader::with_capacity(7, input)), notation, has_header, ClusterKind::Raw).collect()
}

fn read(text: impl AsRef<[u8]>) -> Result<Vec<Record>> {
    records(text.as_ref(), Notation::Text, true)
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
    for text in ["a,b;c\n", "a;1,5;\n", "a;1,5;x\n"] {
        assert!(
            records(text.as_bytes(), Notation::Text, false).unwrap_err().to_string().contains("not clearly"),
            "{text}"
        );
    }
    let endless = Records::new(Box::new(BufReader::new(repeat(b'a'))), Notation::Text, true, ClusterKind::Raw);
    assert!(endless.collect::<Result<Vec<_>>>().unwrap_err().to_string().starts_with("line 1: it is longer than"));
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
        let (separator, end) =
            ([",", ";", "\t", "|"][rng.below(4) as usize], ["\n", "\r\n", "\r"][rng.below(3) as usize]);
        let pairs: Vec<_> = (0..rng.below(6)).map(|_| (some_text(rng, 5), some_text(rng, 5))).collect();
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
        let (source, target, mut text) = (some_model(rng), Model::default(), Vec::new());
        let pair =
            |rng: &mut Rng| ((ColumnFamily::Lock, Bytes::from(some_text(rng, 5))), Bytes::from(some_text(rng, 9)));
        source.state().data.extend((0..20).map(|_| pair(rng)));
        let notation = if rng.one_in(2) { Notation::Text } else { Notation::Hex };
        let exported = block_on(export(&source.cluster(), &KeyRange::all(), notation, &mut text, None));
        let mut records = Records::new(Box::new(&text[..]), Notation::Text, true, ClusterKind::Raw);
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
        let line = json_line(&record, Notation::Text);
        assert!(Records::new(Box::new(&line[..]), Notation::Text, true, ClusterKind::Raw).eq([Ok(record)]));
    }
}
