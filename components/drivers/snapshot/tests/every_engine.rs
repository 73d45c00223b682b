//! What must hold with every state engine. The tests of `engine_rocks` include this file, with a `host` of their own.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use engine::conformance::sample::noise;
use snapshot::{
    BuildConfig, BuildStep, Content, ContentError, Direction, FileName, Part, ReceiveError, ReceiveStep, RefusalKind,
    SendStep, Sender, sweep,
};
use types::ColumnFamily;

use super::common::{INDEX, TERM, bring, deliver, entry, file, ingest, key, region, small_chunks, small_files};
use super::host;

#[test]
fn many_files_hold_the_region_and_nothing_else() {
    let host = host().with_region().with_data(1, 500, 100);
    let built = host.build(small_files());
    let manifest = built.manifest().clone();
    assert_eq!((manifest.index, manifest.term), (INDEX.into(), TERM.into()));
    assert_eq!(manifest.region, region());
    assert!(manifest.files().len() > 15, "{}", manifest.files().len());
    let families: BTreeSet<_> = manifest.files().iter().map(|file| file.family).collect();
    assert_eq!(families.len(), 3);
    assert_eq!(host.names().len(), manifest.files().len() + 1, "files and the manifest");

    let content = host.content();
    let keys: u64 = manifest.files().iter().map(|file| file.keys).sum();
    assert_eq!(keys, content.iter().map(|family| family.len() as u64).sum::<u64>());
    // A file that was ingested may be gone from where it lay, so that this comes last.
    ingest(&host, &built, &*host.engine);
    assert_eq!(host.content(), content);
    drop(built);
    assert_eq!(host.names(), [""; 0], "a snapshot's files go with it");
}

#[test]
fn empty_and_tiny_regions_travel_in_the_manifest() {
    let host = host().with_region();
    let empty = host.build(BuildConfig::default());
    assert_eq!(empty.manifest().content, Content::Inline(Vec::new()));

    host.put(ColumnFamily::Write, "c", "3");
    host.put(ColumnFamily::Default, "d", "2");
    host.put(ColumnFamily::Default, "b", "1");
    host.put(ColumnFamily::Default, "q", "behind the end");
    let tiny = host.build(BuildConfig::default());
    let pairs: Vec<_> = tiny.manifest().inline().iter().map(|pair| (pair.family, &pair.key[..])).collect();
    let [default, write] = [ColumnFamily::Default, ColumnFamily::Write].map(engine::Family::from);
    assert_eq!(pairs, [(default, &b"b"[..]), (default, b"d"), (write, b"c")]);
    assert_eq!(host.names(), [""; 0], "nothing is written");

    // Three keys and three values of a byte each: six bytes are the bound that just holds them.
    assert_eq!(host.build(BuildConfig { inline_bytes: 6, ..small_files() }).manifest(), tiny.manifest());
    assert_eq!(host.build(BuildConfig { inline_bytes: 5, ..small_files() }).manifest().files().len(), 2);
}

#[test]
fn a_cancelled_build_leaves_no_trace() {
    let host = host().with_region().with_data(5, 60, 200);
    let mut steps = 0;
    loop {
        let mut builder = host.builder(small_files());
        let mut built = None;
        for _ in 0..steps {
            if let BuildStep::Built(done) = builder.step(3000).unwrap() {
                built = Some(done);
                break;
            }
        }
        drop(builder);
        if built.is_some() {
            break;
        }
        assert_eq!(host.names(), [""; 0], "cancelled after {steps} steps");
        steps += 1;
    }
    assert!(steps > 10, "{steps}");
}

#[test]
fn a_sweep_keeps_what_a_marker_names() {
    let host = host();
    let (needed, other) = (key(Direction::Incoming, 4), key(Direction::Incoming, 9));
    let name = |key, part| FileName::new(key, part).to_string();
    let data = Part::Data(ColumnFamily::Write.into(), 0);
    let all = [Part::Manifest, Part::ManifestDraft, data, Part::Ingest(ColumnFamily::Write.into(), 0)];
    for key in [needed, other] {
        for part in all {
            host.files.append(&name(key, part), 0, b"12345").unwrap();
        }
    }
    host.files.append("notes.txt", 0, b"1").unwrap();
    let swept = sweep(&*host.files, &BTreeSet::from([needed])).unwrap();
    assert_eq!(host.names(), [name(needed, Part::Manifest), name(needed, data), "notes.txt".to_owned()]);
    assert_eq!((swept.removed.len(), swept.removed_bytes, swept.next_number), (6, 30, 10));
    assert_eq!(swept.foreign, ["notes.txt"]);
    assert_eq!(sweep(&*host.files, &BTreeSet::from([needed])).unwrap().removed, [""; 0]);
}

#[test]
fn a_file_is_what_its_manifest_says() {
    let to = host();
    let bytes = file(&to, &["c", "d", "e"]);
    assert!(matches!(bring(&to, entry(&bytes, "c", "e", 3), &bytes), Ok(ReceiveStep::Received(_))));
    let outside = |error: &ReceiveError| matches!(error, ReceiveError::Content(ContentError::Outside { .. }));
    let keys = |error: &ReceiveError| matches!(error, ReceiveError::Content(ContentError::Keys { .. }));
    type Check<'a> = &'a dyn Fn(&ReceiveError) -> bool;
    let lies: [(_, _, _, Check<'_>); 6] = [
        ("c", "d", 2, &outside),
        ("d", "e", 2, &outside),
        ("b", "e", 3, &keys),
        ("c", "f", 3, &keys),
        ("c", "e", 2, &keys),
        ("c", "e", 4, &keys),
    ];
    for (first, last, count, expected) in lies {
        let error = bring(&to, entry(&bytes, first, last, count), &bytes).unwrap_err();
        assert!(expected(&error), "{first} to {last}: {error}");
        assert_eq!(error.refusal().kind, RefusalKind::Damaged);
        assert_eq!(to.names(), [""; 0]);
    }
}

#[test]
fn keys_of_another_region_are_found() {
    let to = host();
    for keys in [["a", "c"], ["c", "q"], ["c", "z"]] {
        let bytes = file(&to, &keys);
        let error = bring(&to, entry(&bytes, "c", "d", 2), &bytes).unwrap_err();
        assert!(matches!(error, ReceiveError::Content(ContentError::Outside { .. })), "{error}");
        assert_eq!(to.names(), [""; 0]);
    }
}

#[test]
fn bytes_that_are_no_sorted_file_are_found() {
    let to = host();
    let bytes: Bytes = noise(7, 5000).into();
    let error = bring(&to, entry(&bytes, "c", "d", 2), &bytes).unwrap_err();
    assert!(matches!(error, ReceiveError::Content(ContentError::Engine { .. })), "{error}");
    assert_eq!(error.refusal().kind, RefusalKind::Damaged);
    assert_eq!(to.names(), [""; 0]);
}

#[test]
fn a_region_arrives_whole() {
    for (keys, config) in [(400, small_files()), (60, BuildConfig::default()), (0, BuildConfig::default())] {
        let (from, to) = (host().with_region().with_data(1, keys, 100), host().with_data(99, 50, 10));
        let mut received = deliver(from.build(config), &to);
        to.install(&mut received);
        assert_eq!(to.content(), from.content());
        received.remove().unwrap();
        assert_eq!((from.names(), to.names()), (vec![], vec![]));
        assert_eq!(to.content(), from.content());
    }
}

#[test]
fn a_cancelled_receiver_leaves_nothing_while_looking_through_either() {
    let (from, to) = (host().with_region().with_data(17, 12, 200), host());
    let built = Arc::new(from.build(small_files()));
    for steps in 0.. {
        let mut receiver = to.accept(built.manifest_bytes()).unwrap();
        let mut sender = Sender::new(Arc::clone(&built), small_chunks());
        sender.answer(receiver.wanted()).unwrap();
        while let SendStep::Chunk(chunk) = sender.step().unwrap() {
            sender.answer(receiver.take(&chunk).unwrap().unwrap()).unwrap();
        }
        let done = (0..steps).any(|_| matches!(receiver.step(500).unwrap(), ReceiveStep::Received(_)));
        drop(receiver);
        assert_eq!(to.names(), [""; 0], "after {steps} steps");
        if done {
            assert!(steps > 5, "{steps}");
            break;
        }
    }
}
