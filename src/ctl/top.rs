//! `raftyard ctl status` and `top`: the cluster at a glance, once or again and again.

use std::io::{self, IsTerminal, Read, Write};
use std::time::Duration;

use client::admin::{AdminClient, Watch};
use overview::{Overview, RegionRow, StoreRow};
use runtime::spawn::{Spawner, ThreadSpawner};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::error::CtlError;
use super::health::told;
use super::keys::Notation;
use super::output::{Output, bytes, duration, left, list, printable, right, table};
use crate::commands::signals::Signals;

/// The pause between two pictures.
const PAUSE: Duration = Duration::from_secs(2);

/// Regions that are shown.
const REGIONS: usize = 10;

/// Goes to a screen of its own without a cursor, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// Goes to the upper left; end a line and the picture, and clear the rest of the old one.
const HOME: &str = "\x1b[H";
const END_OF_LINE: &str = "\x1b[K\n";
const END: &str = "\x1b[J";

/// Shows the cluster until `q` or a signal; once where standard output is no terminal.
pub async fn run(cluster: &AdminClient, output: Output) -> Result<(), CtlError> {
    let watch = Watch::new(cluster, Vec::new);
    if output.json || !io::stdout().is_terminal() {
        let overview = watch.overview().await;
        let mut answer = json!(&*overview);
        answer["busiest_regions"] = json!(overview.busiest(REGIONS));
        return output.show(&answer, || picture(&overview, output.keys));
    }
    let signals = Signals::listen(&observe::discard_logger(), None)?;
    let _screen = Screen::enter()?;
    let mut quit = quit_key()?;
    loop {
        tokio::select! {
            overview = watch.overview() => draw(&picture(&overview, output.keys))?,
            _ = &mut quit => return Ok(()),
            _ = signals.wait() => return Ok(()),
        }
        tokio::select! {
            () = sleep(PAUSE) => {}
            _ = &mut quit => return Ok(()),
            _ = signals.wait() => return Ok(()),
        }
    }
}

/// Shows the problems, the kind and the stores once. Fails when there are problems, as `health` does.
pub async fn status(cluster: &AdminClient, output: Output) -> Result<(), CtlError> {
    let overview = Watch::new(cluster, Vec::new).overview().await;
    // A cluster that names no store has not told its kind either.
    let text = || if overview.stores.is_empty() { told(&overview) } else { summary(&overview) };
    output.show(&json!(&*overview), text)?;
    if overview.problems.is_empty() { Ok(()) } else { Err(CtlError::Problems) }
}

fn summary(overview: &Overview) -> String {
    [told(overview), kind(overview), stores(overview)].join("\n\n")
}

/// Problems, then the kind and the stores, then the busiest regions.
fn picture(overview: &Overview, keys: Notation) -> String {
    let regions = regions(&overview.busiest(REGIONS), keys);
    [summary(overview), regions].join("\n\n")
}

fn kind(Overview { kind, safe_points, .. }: &Overview) -> String {
    match safe_points.map(|points| points.age_seconds) {
        Some(Some(age)) => format!("kind {kind}; the GC safe point is {} old", duration(Duration::from_secs(age))),
        Some(None) => format!("kind {kind}; there is no GC safe point yet"),
        None => format!("kind {kind}"),
    }
}

/// The bytes of some regions in a second. Gives their plain sum if the coordinator tells no period.
fn flow(regions: &[&RegionRow], of: fn(&RegionRow) -> u64) -> String {
    let sum: u64 = regions.iter().copied().map(of).sum();
    if sum > 0 && regions.iter().all(|region| region.flow_seconds.is_none()) {
        return bytes(sum);
    }
    let rates = regions.iter().filter_map(|region| Some(of(region).div_ceil(region.flow_seconds?.max(1))));
    format!("{}/s", bytes(rates.sum()))
}

fn stores(Overview { stores, regions, .. }: &Overview) -> String {
    let row = |store: &StoreRow| {
        let led = Vec::from_iter(regions.iter().filter(|region| region.leader == Some(store.id)));
        [
            right("store", store.id),
            left("state", &store.state),
            right("leaders", store.leaders),
            right("regions", store.regions),
            right("written", flow(&led, |region| region.written_bytes)),
            right("read", flow(&led, |region| region.read_bytes)),
            right("used", bytes(store.disk_used)),
            right("free", bytes(store.disk_available)),
            left("address", &store.address),
        ]
    };
    table(stores.iter().map(row), "no store is known")
}

fn regions(regions: &[&RegionRow], keys: Notation) -> String {
    let row = |region: &&RegionRow| {
        let [from, to] = keys.borders(&region.start_key.0, &region.end_key.0);
        [
            right("region", region.id),
            right("leader", region.leader.map_or_else(|| "none".to_owned(), |store| store.to_string())),
            left("on stores", list(region.members.iter().map(|member| member.store.to_string()))),
            right("written", flow(&[*region], |region| region.written_bytes)),
            right("read", flow(&[*region], |region| region.read_bytes)),
            left("from", from),
            left("to", to),
        ]
    };
    table(regions.iter().map(row), "no region was written or read lately")
}

/// Puts a picture over the one before, as far as it fits the terminal.
fn draw(picture: &str) -> io::Result<()> {
    let size = tcgetwinsize(io::stdout())?;
    let fitted = fit(&printable(picture), usize::from(size.ws_row), usize::from(size.ws_col));
    let mut out = io::stdout().lock();
    write!(out, "{HOME}{fitted}{END}")?;
    out.flush()
}

/// The lines of a picture that fit a terminal, and the beginning of each. A terminal of unknown size takes all.
fn fit(picture: &str, rows: usize, columns: usize) -> String {
    let limit = |size: usize| if size == 0 { usize::MAX } else { size };
    // The last row stays free: a line that ends there would move all others up.
    let lines = picture.lines().take(limit(rows) - 1);
    lines.map(|line| line.chars().take(limit(columns)).collect::<String>() + END_OF_LINE).collect()
}

/// A terminal that shows a picture and hands over keys as they are pressed, until this is dropped.
struct Screen(Option<Termios>);

impl Screen {
    fn enter() -> io::Result<Self> {
        // Keys may come from elsewhere, or not at all.
        let before = tcgetattr(io::stdin()).ok();
        if let Some(before) = &before {
            let mut modes = before.clone();
            modes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        }
        let screen = Self(before);
        write!(io::stdout(), "{ENTER}")?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let mut out = io::stdout();
        // There is nothing left to do for a terminal that is gone.
        drop(write!(out, "{LEAVE}").and_then(|()| out.flush()));
        if let Some(before) = &self.0 {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Tells when `q` is pressed. A thread of its own reads: a blocked read must not keep the process from ending.
fn quit_key() -> io::Result<oneshot::Receiver<()>> {
    let (pressed, quit) = oneshot::channel();
    let read = move || {
        for key in io::stdin().lock().bytes() {
            match key {
                Ok(b'q' | b'Q') => {
                    let _ = pressed.send(());
                    return;
                }
                Ok(_) => {}
                Err(_) => break,
            }
        }
        // Without keys the picture stays until a signal.
        std::mem::forget(pressed);
    };
    ThreadSpawner.spawn("keys", Box::new(read))?;
    Ok(quit)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use overview::Poll;

    use super::*;

    #[test]
    fn problems_come_first_and_the_busiest_regions_last() {
        let regions = json!([
            { "id": 7, "end_key": "6D", "written_bytes": 20 << 10, "flow_seconds": 10,
              "peers": [{ "store_id": 1 }], "leader": { "store_id": 1 } },
            { "id": 8, "start_key": "6D", "written_bytes": 3 << 20, "peers": [{ "store_id": 1 }] },
            { "id": 9, "start_key": "7A" },
        ]);
        let told = Poll {
            pd_error: Some("refused".to_owned()),
            stores: serde_json::from_value(json!([{ "store": { "id": 1, "address": "a:1" } }])).unwrap(),
            regions: serde_json::from_value(regions).unwrap(),
            ..Poll::default()
        };
        let shown = picture(&Overview::new(&told, 0), Notation::Escaped);
        let place = |part: &str| shown.find(part).unwrap_or_else(|| panic!("{part} is missing in\n{shown}"));
        let places = ["!! The cluster cannot be examined", "a:1", "3.00 MiB", "(first)"].map(place);
        assert!(places.is_sorted(), "{shown}");
        assert!(shown.contains("2.00 KiB/s"), "{shown}");
        assert!(!shown.contains('z'), "region 9 has nothing to do:\n{shown}");
    }

    #[test]
    fn a_picture_fits_the_terminal() {
        assert_eq!(fit("abc\nde\nf", 3, 2), format!("ab{END_OF_LINE}de{END_OF_LINE}"));
        assert_eq!(fit("abc\nde", 0, 0), format!("abc{END_OF_LINE}de{END_OF_LINE}"));
    }
}
