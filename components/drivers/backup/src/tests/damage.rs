//! Damaged, cut, foreign and forged backups (K5).

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::executor::block_on;
use types::range::HexKey;
use types::seed::Rng;
use types::{ClusterKind, ColumnFamily, KeyRange, Timestamp, hex};

use super::model::{Model, numbered, replacing, some_model};
use crate::chunk::{self, Chunk, ChunkWriter, Limits, sha256};
use crate::frame::MAX_ENTRIES;
use crate::manifest::{Entry, FILE, Manifest};
use crate::{Backup, BackupError, MemoryFolder, RestoreOptions};

type Files = BTreeMap<String, Bytes>;

/// The verdict of `verify`. Each restore must come to the same one, and change nothing.
fn refusal(files: Files) -> BackupError {
    let folder = MemoryFolder::from(files);
    let target = Model::with(numbered(30, "precious"), &[]);
    let verdict = block_on(async { Backup::open(&folder).await?.verify(None).await }).unwrap_err();
    assert_eq!(target.restore(&folder, replacing()).unwrap_err(), verdict);
    assert_eq!(target.data(), numbered(30, "precious"));
    let empty = Model::default();
    assert_eq!(empty.restore(&folder, RestoreOptions::default()).unwrap_err(), verdict);
    assert_eq!(empty.state().writes, 0);
    verdict
}

#[test]
fn any_damage_of_any_file_is_refused_with_the_name_of_the_file() {
    for seed in 0..600 {
        let rng = &mut Rng::new(seed);
        let mut files = some_model(rng).backup().files();
        let name = match files.keys().nth(rng.below(files.len() as u64) as usize) {
            Some(name) if !rng.one_in(3) => name.clone(),
            _ => FILE.to_owned(),
        };
        let whole = files.remove(&name).unwrap();
        let mut content = whole.to_vec();
        let at = rng.below(whole.len() as u64) as usize;
        match rng.below(5) {
            0 => content[at] ^= 1 << rng.below(8),
            1 => content.truncate(at),
            2 => content.truncate(content[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1)),
            3 => content.insert(at + rng.below(2) as usize, rng.next_u64() as u8),
            _ => content.clear(),
        }
        if !content.is_empty() || rng.one_in(2) {
            files.insert(name.clone(), content.into());
        }
        let verdict = refusal(files);
        assert!(verdict.to_string().contains(&name), "seed {seed}: {verdict}");
    }
}

fn sample() -> (Files, Manifest) {
    let files = Model::with(numbered(20, "0"), &[]).backup().files();
    let manifest = Manifest::decode(&files[FILE]).unwrap();
    (files, manifest)
}

/// The words for a backup whose manifest has a right hash and a wrong content.
fn forged(change: impl FnOnce(&mut Manifest, &mut Files)) -> String {
    let (mut files, mut manifest) = sample();
    change(&mut manifest, &mut files);
    files.insert(FILE.to_owned(), manifest.encode().into());
    refusal(files).to_string()
}

fn first_chunk(manifest: &mut Manifest) -> &mut Chunk {
    manifest.entries[0].chunk.as_mut().unwrap()
}

/// The same for an entry with these keys.
fn with_keys(entry: usize, keys: &[&[u8]]) -> String {
    forged(|manifest, files| {
        let mut writer = ChunkWriter::default();
        keys.iter().for_each(|key| writer.add(key, b""));
        let (chunk, content) = writer.pack(99);
        files.insert(chunk.file(manifest.header.id), content);
        manifest.entries[entry].chunk = Some(chunk);
    })
}

#[test]
fn right_hashes_are_not_enough() {
    let last = sample().1.entries.len() - 1;
    let lock = Entry { family: ColumnFamily::Lock, range: KeyRange::all(), chunk: None, ends: None };
    for (words, wanted) in [
        (forged(|manifest, _| drop(manifest.entries.remove(1))), "no line continues column family default"),
        (forged(|manifest, _| manifest.entries.swap(0, 1)), "no line continues column family default"),
        (forged(|manifest, _| drop(manifest.entries.pop())), "no line continues column family write"),
        (forged(|manifest, _| manifest.entries.push(lock.clone())), "stands behind the last one"),
        (forged(|manifest, _| manifest.header.range.end = "b".into()), "no line continues"),
        (forged(|manifest, _| manifest.header.timestamp = Some(Timestamp(1))), "line 1: `kind`"),
        (forged(|manifest, _| manifest.entries[0].range = KeyRange::new("b", "a")), "line 2: `from` and `to`"),
        (forged(|manifest, _| manifest.entries[0].range.end = vec![1; 70_000].into()), "line 2: it is longer than"),
        (forged(|manifest, _| first_chunk(manifest).plain_bytes = 100 << 30), "line 2: its chunk is larger than"),
        (forged(|manifest, _| first_chunk(manifest).pairs = u64::MAX), "contradict"),
        (forged(|manifest, _| first_chunk(manifest).plain_bytes -= 1), "cannot be unpacked"),
        (forged(|manifest, _| first_chunk(manifest).plain_bytes += 1), "it unpacks to"),
        (forged(|manifest, _| first_chunk(manifest).pairs -= 1), "pairs, and the manifest says"),
        (forged(|manifest, _| manifest.entries = vec![lock.clone(); 1 + MAX_ENTRIES]), "ranges"),
        (with_keys(0, &[b"a01", b"a00"]), "out of order"),
        (with_keys(0, &[b"a00", b"a00"]), "out of order"),
        (with_keys(0, &[b"z"]), "outside of its range"),
        (with_keys(0, &[&[0; 20_000]]), "past the limits"),
        // The length is cut to 1, and the rest of the key is read as lengths.
        (with_keys(0, &[&[b'a'; 65_537]]), "in the middle of a pair"),
        (with_keys(last, &[b""]), "outside of its range"),
    ] {
        assert!(words.contains(wanted), "{wanted:?} is not in {words:?}");
    }
}

#[test]
fn a_chunk_gets_no_buffer_past_the_bound() {
    let words = forged(|manifest, _| first_chunk(manifest).plain_bytes = chunk::MAX_BYTES + 1);
    assert!(words.contains("its chunk is larger than"), "{words}");
}

#[test]
fn a_transactional_backup_has_the_limits_of_transactions() {
    let mut writer = ChunkWriter::default();
    writer.add(&[0; mvcc::MAX_KEY_BYTES + 1], b"");
    let (chunk, file) = writer.pack(0);
    let is_taken = |kind| chunk.unpack(&file, &crate::Buffers::default(), &KeyRange::all(), Limits::of(kind)).is_ok();
    assert_eq!([ClusterKind::Raw, ClusterKind::TXN].map(is_taken), [true, false]);
}

#[test]
fn no_manifest_with_a_right_hash_makes_the_reader_panic() {
    let (files, manifest) = sample();
    let text = manifest.encode();
    let body = &text[..text.rfind('{').unwrap()];
    let mut accepted = 0;
    for seed in 0..3000 {
        let rng = &mut Rng::new(seed);
        let mut body = body.to_owned();
        let at = rng.below(body.len() as u64 - 2) as usize;
        let words = ["", "0", "9", "18446744073709551615", "-1", "null", "\"", "\n", "../", "FF", "{"];
        body.replace_range(at..at + rng.below(3) as usize, words[rng.below(words.len() as u64) as usize]);
        let hash = HexKey(&sha256(body.as_bytes())).to_string().to_lowercase();
        let mut files = files.clone();
        files.insert(FILE.to_owned(), format!("{body}{{\"sha256\":\"{hash}\"}}\n").into());
        let target = Model::default();
        if target.restore(&files.into(), replacing()).is_ok() {
            accepted += 1;
            assert_eq!(target.data(), numbered(20, "0"), "seed {seed}");
        }
    }
    assert!((1..1000).contains(&accepted), "{accepted}");
}

#[test]
fn a_foreign_backup_is_refused() {
    let only = |text: &'static str| refusal([(FILE.to_owned(), Bytes::from(text))].into());
    assert!(matches!(refusal(Files::new()), BackupError::NoBackup(_)));
    assert!(only("{\"name\":\"another tool\"}\n").to_string().contains("not that of a Raftyard backup"));
    for later in
        [r#"{"format":"raftyard-backup","version":3}"#, r#"{"format":"raftyard-backup","version":2,"needs":["more"]}"#]
    {
        assert!(matches!(only(later), BackupError::Newer { .. }), "{later}");
    }

    let (mut files, mut manifest) = sample();
    (manifest.header.kind, manifest.header.timestamp) = (ClusterKind::TXN, Some(Timestamp(1)));
    manifest.entries.retain(|entry| entry.family == ColumnFamily::Default);
    files.insert(FILE.to_owned(), manifest.encode().into());
    assert!(matches!(Model::default().restore(&files.into(), replacing()), Err(BackupError::WrongKind { .. })));
}

/// Format 1 is released. These bytes never change.
#[test]
fn a_backup_of_format_1_is_restored() {
    let chunk = hex::decode("28b52ffd2018c10000000300000003613030666967000300000003613031666967").unwrap();
    let manifest = r#"{"format":"raftyard-backup","version":1,"id":"0000000000000abc","kind":"raw","from":"","to":"","began_ms":1700000000000,"timestamp":null}
{"cf":"default","from":"","to":"","chunk":{"number":0,"pairs":2,"plain":24,"packed":33,"sha256":"ee496618cfddb0e060f03f1d8de37b95fac157d83ad28b350520bc1cb6253ef3"}}
{"cf":"lock","from":"","to":"","chunk":null}
{"cf":"write","from":"","to":"","chunk":null}
{"sha256":"86df02a4aefdba77fa80a2a75a58b7811485c38fa2fd39dfa641a53e8957216f"}
"#;
    let files = [(FILE.to_owned(), manifest.into()), ("0000000000000abc-000000.zst".to_owned(), chunk.into())];
    let target = Model::default();
    target.restore(&Files::from(files).into(), replacing()).unwrap();
    assert_eq!(target.data(), numbered(2, "fig"));
    assert_eq!(Manifest::decode(manifest.as_bytes()).unwrap().encode(), manifest);
}
