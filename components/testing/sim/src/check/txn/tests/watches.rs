//! The checkers `feed` and `resolved`.

use proto::txn::{PollRequest, PollResponse};
use txn::watch::WatchError;

use super::*;
use crate::observation::watch::{Change, Origin, Part, WatchEvent};

/// A key, a start timestamp and a commit timestamp.
type Put = (&'static str, u64, u64);

const FIRST: Put = ("b", 10, 15);
const TWIN: Put = ("c", 11, 15);
const LAST: Put = ("a", 20, 25);

fn change((key, start_ts, commit_ts): Put) -> Change {
    let value = Some(text(start_ts));
    Change { key: key.into(), start_ts: Timestamp(start_ts), commit_ts: Timestamp(commit_ts), value, previous: None }
}

impl Script {
    /// The watch has the number 0, and the keys below `m`.
    fn watch(&mut self, origin: Origin, has_previous: bool) {
        let range = KeyRange::new("", "m");
        self.tell(TxnEvent::Watch(WatchEvent::Opened { watch: 0, range, origin, has_previous })).fine();
    }

    fn give_as(&mut self, part: Part, changes: Vec<Change>, mark: Option<u64>) -> Checked {
        let batch = self.number();
        self.tell(TxnEvent::Watch(WatchEvent::Gave { watch: 0, batch, part, changes, mark: mark.map(Timestamp) }))
    }

    fn give(&mut self, puts: &[Put], mark: Option<u64>) -> Checked {
        self.give_as(Part::Commits, puts.iter().copied().map(change).collect(), mark)
    }

    fn end_watch(&mut self, error: WatchError) -> Checked {
        self.tell(TxnEvent::Watch(WatchEvent::Ended { watch: 0, error }))
    }
}

fn three_puts(origin: Origin) -> Script {
    let mut script = Script::default();
    [FIRST, TWIN, LAST].into_iter().for_each(|(key, start_ts, commit_ts)| script.put(key, start_ts, commit_ts).fine());
    script.watch(origin, false);
    script
}

fn watched() -> Script {
    three_puts(Origin::After(Timestamp(5)))
}

#[test]
fn a_watch_gives_each_version_once_and_in_order() {
    watched().give(&[FIRST, TWIN, LAST], Some(30)).fine();
    watched().give(&[FIRST, LAST], Some(30)).violates("feed", "skips a version of key b\"c\"");
    watched().give(&[TWIN, FIRST], None).violates("feed", "out of order");
    watched().give(&[FIRST, FIRST], None).violates("feed", "again");
    watched().give(&[("b", 9, 15)], None).violates("feed", "the history has");
    watched().give(&[("x", 9, 15)], None).violates("feed", "outside of its range");
    three_puts(Origin::After(Timestamp(15))).give(&[TWIN], None).violates("feed", "again");
}

#[test]
fn a_mark_divides_nothing_and_never_goes_back() {
    watched().give(&[FIRST], Some(15)).violates("feed", "skips");
    watched().give(&[FIRST, TWIN, LAST], Some(20)).violates("feed", "before the mark");
    let mut script = watched();
    script.give(&[FIRST, TWIN], Some(20)).fine();
    script.give(&[], Some(20)).fine();
    script.give(&[], Some(19)).violates("feed", "the mark");
}

#[test]
fn a_window_and_a_snapshot_go_by_keys() {
    let by_keys = || [LAST, FIRST, TWIN].map(change).to_vec();
    watched().give_as(Part::Window, by_keys(), Some(30)).fine();
    watched().give_as(Part::Window, [FIRST, LAST].map(change).to_vec(), None).violates("feed", "out of order");
    let at = |timestamp| three_puts(Origin::Snapshot(Timestamp(timestamp)));
    at(30).give_as(Part::Snapshot, by_keys(), Some(30)).fine();
    at(30).give_as(Part::Snapshot, by_keys().split_off(1), Some(30)).violates("feed", "skips");
    at(20).give_as(Part::Snapshot, by_keys(), None).violates("feed", "the history has no version");
    at(20).give(&[LAST], None).violates("feed", "against its start");
}

#[test]
fn a_watch_resumes_behind_its_batch() {
    let resumed = || {
        let mut script = watched();
        script.give(&[FIRST], None).fine();
        let batch = script.numbers;
        script.give(&[TWIN], Some(20)).fine();
        script.watch(Origin::Behind(batch), false);
        script
    };
    resumed().give(&[TWIN, LAST], Some(30)).fine();
    resumed().give(&[LAST], Some(30)).violates("feed", "skips");
    resumed().give(&[FIRST], None).violates("feed", "again");
}

#[test]
fn a_change_has_its_previous_value() {
    let give = |previous| {
        let mut script = one_version();
        script.put("a", 20, 25).fine();
        script.watch(Origin::After(Timestamp(15)), true);
        script.give_as(Part::Commits, vec![Change { previous, ..change(LAST) }], Some(25))
    };
    give(Some((text(10), Timestamp(15)))).fine();
    give(None).violates("feed", "previous value");
}

#[test]
fn history_is_gone_only_below_the_safe_point() {
    let end = |mark, safe_point, oldest| {
        let mut script = watched();
        script.give(&[FIRST, TWIN], mark).fine();
        script.safe_point(safe_point).fine();
        script.end_watch(WatchError::HistoryGone { oldest: Timestamp(oldest) })
    };
    end(Some(15), 16, 16).fine();
    end(None, 15, 15).fine();
    end(Some(15), 15, 15).violates("feed", "ends with");
    end(Some(15), 15, 16).violates("feed", "ends with");
}

#[test]
fn a_late_version_is_excused_only_after_a_range_delete() {
    let end = |key: &'static str| {
        let mut script = watched();
        script.checkers.history.destroy(KeyRange::new("d", "e"));
        script.end_watch(WatchError::LateVersion { key: key.into(), commit: Timestamp(4) })
    };
    end("d").fine();
    end("c").violates("feed", "ends with");
}

#[test]
fn only_a_fault_of_a_disk_excuses_a_refusal() {
    let end = |reason: &str| {
        let refusal = types::RequestError::Invalid { reason: format!("the data cannot be read: {reason}") };
        watched().end_watch(WatchError::Failed(txn::Error::Request(refusal)))
    };
    end("injected fault").fine();
    end("a record does not decode").violates("feed", "ends with");
}

#[test]
fn no_version_appears_below_a_mark() {
    let marked = || {
        let mut script = watched();
        script.give(&[FIRST, TWIN, LAST], Some(40)).fine();
        script
    };
    marked().put("d", 30, 41).fine();
    marked().put("x", 30, 40).fine();
    marked().prewrite(&[record("d", Kind::Lock, 30, 40)]).fine();
    marked().put("d", 30, 40).violates("resolved", "was resolved at");
}

#[test]
fn a_poll_holds_for_the_cover_of_its_token() {
    let range = |start: &'static str, end: &'static str| {
        vec![proto::kvrpcpb::KeyRange { start_key: start.into(), end_key: end.into() }]
    };
    let poll = |after_ts, answer: PollResponse| {
        let mut script = watched();
        let first = PollResponse { token: "1".into(), cover_within: range("b", "m"), ..Default::default() };
        script.serve(PollRequest::default(), Answer::Poll(first)).fine();
        let request = PollRequest { after_ts, token: "1".into(), ..Default::default() };
        script.serve(request, Answer::Poll(PollResponse { resolved_ts: 40, ..answer })).map(|()| script)
    };
    poll(14, PollResponse::default()).map(drop).violates("resolved", "leaves out");
    poll(14, PollResponse { behind: range("b", "d"), ..Default::default() }).map(drop).fine();
    let commit = |key, answer| poll(15, answer).unwrap().put(key, 30, 40);
    commit("d", PollResponse::default()).violates("resolved", "was resolved at");
    commit("a", PollResponse::default()).fine();
    commit("d", PollResponse { unsure: range("d", "e"), ..Default::default() }).fine();
    commit("d", PollResponse { cover_changed: range("d", "e"), ..Default::default() }).fine();
}
