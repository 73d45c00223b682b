//! Copies keep the ends of keys (X8).

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::executor::block_on;
use types::seed::Rng;
use types::{ClusterKind, ColumnFamily};

use super::model::{Data, Model, numbered, replacing, some_model};
use crate::manifest::{FILE, Manifest};
use crate::{Backup, ExportOptions, Folder, Records, RestoreOptions, Row, TextOptions, export, import};

const MINUTE: u64 = 60_000;

/// Some keys end in the first ten minutes.
fn some_ending(rng: &mut Rng, now_ms: u64) -> Model {
    let model = some_model(rng);
    let keys = model.data().into_keys().filter(|(family, _)| *family == ColumnFamily::Default);
    model.state().ends = keys.map(|(_, key)| (key, rng.below(10) * MINUTE)).filter(|(_, end)| *end > 0).collect();
    model.state().now_ms = Some(now_ms);
    model
}

/// The pairs and ends that a client can see at a time.
fn alive(model: &Model, now_ms: u64) -> (Data, BTreeMap<Bytes, u64>) {
    let mut data = model.data();
    let mut ends = model.state().ends.clone();
    data.retain(|(family, key), _| *family != ColumnFamily::Default || ends.get(key).is_none_or(|end| *end > now_ms));
    ends.retain(|_, end| *end > now_ms);
    (data, ends)
}

fn rows(text: &[u8], kind: ClusterKind) -> Result<Vec<Row>, String> {
    Records::new(Box::new(text), &TextOptions::default(), kind)
        .map(|row| row.map_err(|error| error.to_string()))
        .collect()
}

#[test]
fn a_restore_keeps_ends_replaces_other_ends_and_leaves_out_what_is_past() {
    for seed in 0..100 {
        let rng = &mut Rng::new(seed);
        let source = some_ending(rng, 1);
        let now_ms = rng.below(10) * MINUTE;
        let target = some_ending(rng, now_ms);
        target.state().entry_pairs = Some(2);
        target.restore(&source.backup(), replacing()).unwrap();
        assert_eq!(alive(&target, now_ms), alive(&source, now_ms), "seed {seed}");
    }
}

#[test]
fn an_export_keeps_ends() {
    for seed in 0..50 {
        let source = some_ending(&mut Rng::new(seed), 3 * MINUTE);
        let target = Model::default();
        target.state().now_ms = Some(1);
        let mut text = Vec::new();
        block_on(export(&source.cluster(), &ExportOptions::default(), &mut text)).unwrap();
        let mut rows = rows(&text, ClusterKind::Raw).unwrap().into_iter().map(Ok);
        block_on(import(&target.cluster(), &mut rows, 0, None)).unwrap();
        assert_eq!(alive(&target, 0), alive(&source, 3 * MINUTE), "seed {seed}");
    }
}

#[test]
fn a_refused_page_is_not_read_again_without_its_ends() {
    let model = some_ending(&mut Rng::new(1), 1);
    let mut refusal = Some(crate::Failure::Refused("the engine has failed".to_owned()));
    model.state().hook = Some(Box::new(move |_| refusal.take()));
    let scanned = block_on(model.cluster().scan(ColumnFamily::Default, &types::KeyRange::all(), None));
    assert!(matches!(scanned, Err(crate::BackupError::Refused(_))));
}

#[test]
fn only_a_backup_with_ends_needs_format_2_and_ttl() {
    let source = Model::with(numbered(20, "value"), &["a10"]);
    let needs = |folder: &dyn Folder| block_on(Manifest::read(folder)).unwrap().unwrap().encode().contains("needs");
    assert!(!needs(&source.backup()));
    source.state().ends.insert("a19".into(), MINUTE);
    let folder = source.backup();
    assert!(needs(&folder));

    let target = Model::default();
    let refusal = target.restore(&folder, RestoreOptions::default()).unwrap_err().to_string();
    assert!(refusal.contains("ttl is not enabled") && target.state().writes == 0, "{refusal}");

    // The file of the ends is checked like every chunk.
    let manifest = block_on(Manifest::read(&folder)).unwrap().unwrap();
    let ends = manifest.entries.iter().find_map(|entry| entry.ends.as_ref()).unwrap().file(manifest.header.id);
    let without = crate::MemoryFolder::default();
    let kept = manifest.entries.iter().filter_map(|entry| Some(entry.chunk.as_ref()?.file(manifest.header.id)));
    for file in kept.chain([FILE.to_owned()]) {
        let size = block_on(folder.size(&file)).unwrap();
        block_on(without.put(&file, block_on(folder.get(&file, size as usize)).unwrap())).unwrap();
    }
    let damage = block_on(async { Backup::open(&without).await?.verify(None).await }).unwrap_err().to_string();
    assert!(damage.contains(&ends), "{damage}");
}

#[test]
fn the_comparison_allows_for_a_key_that_expires_meanwhile_and_for_no_other() {
    for (end_ms, is_equal) in [(MINUTE, true), (2 * MINUTE, false)] {
        let source = Model::with(numbered(1, "value"), &[]);
        source.state().ends.insert("a00".into(), end_ms);
        let target = Model::default();
        target.state().now_ms = Some(1);
        target.state().hook = Some(Box::new(|state| {
            state.data.clear();
            None
        }));
        assert_eq!(target.restore(&source.backup(), RestoreOptions::default()).is_ok(), is_equal);
    }
}

#[test]
fn an_end_is_a_number_beside_a_raw_key_of_default() {
    let ends = |text: &str, kind| Ok(Vec::from_iter(rows(text.as_bytes(), kind)?.iter().map(|row| row.end_ms)));
    assert_eq!(ends("key,value,expires_ms\na,1,7\nb,2,\nc,3,0\n", ClusterKind::Raw), Ok::<_, String>(vec![7, 0, 0]));
    for (text, kind, words) in [
        (r#"{"key":"a","value":"1","expires_ms":-1}"#, ClusterKind::Raw, "is no end"),
        (r#"{"key":"a","value":"1","cf":"","expires_ms":1,"expires_ms":2}"#, ClusterKind::Raw, "given twice"),
        (r#"{"key":"a","value":"1","cf":"lock","expires_ms":1}"#, ClusterKind::Raw, "only raw keys"),
        (r#"{"key":"a","value":"1","expires_ms":1}"#, ClusterKind::TXN, "only raw keys"),
    ] {
        assert!(ends(text, kind).is_err_and(|error| error.contains(words)), "{text}");
    }
}
