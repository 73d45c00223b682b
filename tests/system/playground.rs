//! The playground as a user runs it: the real binary, with a load and with commands from a pipe.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::program::terminal::Terminal;
use crate::support::program::{Program, answer, run};

#[test]
fn a_load_is_read_back_and_the_end_is_a_success() {
    let (status, said) = run(&["playground", "--load", "2000", "--exit"], "");
    assert_eq!(status, Some(0), "{said}");
    for part in [
        "writing: 2000 of 2000 keys",
        "wrote 2000 keys",
        "read back 2000 keys",
        "kind: raw",
        "serving",
        "store 3 is stopped",
    ] {
        assert!(said.contains(part), "{part:?} is missing in:\n{said}");
    }
    let data = said.lines().find_map(|line| line.strip_prefix("data in ")?.split(',').next()).unwrap();
    assert!(!Path::new(data).exists(), "{data} was left behind");
}

#[test]
fn stores_die_and_come_back_while_keys_are_written_and_read() {
    let commands = [
        "put fruit apple",
        "get fruit",
        "kill 2",
        "kill 2",
        "stores",
        "put fruit pear",
        "get fruit",
        "put \"two words\" -1",
        "restart 2",
        "restart 2",
        "kill 9",
        "get  fruit",
        "scan f 5",
        "delete fruit",
        "get   fruit",
        "sotres",
        "",
        "regions",
        "quit",
    ];
    let (status, said) = run(&["playground", "--regions", "4"], &commands.join("\n"));
    assert_eq!(status, Some(1), "{said}");
    assert!(said.contains("4 of 18 commands failed"), "{said}");
    for (command, expected) in [
        ("put fruit apple", "'fruit' is set"),
        ("get fruit", "apple"),
        ("put fruit pear", "'fruit' is set"),
        ("put \"two words\" -1", "'two words' is set"),
        ("restart 2", "store 2 is back"),
        ("get  fruit", "pear"),
        ("scan f 5", "KEY        VALUE\nfruit      pear\ntwo words  -1"),
        ("delete fruit", "'fruit' is deleted"),
        ("get   fruit", "(there is no such key)"),
    ] {
        assert_eq!(answer(&said, command), expected, "{command}:\n{said}");
    }
    assert!(answer(&said, "sotres").contains("did you mean \"stores\"?"), "{said}");
    assert!(answer(&said, "kill 9").contains("the stores are 1, 2, 3"), "{said}");
    let rows = answer(&said, "stores");
    let row = rows.lines().find(|line| line.contains("killed")).unwrap();
    assert_eq!(cells(row)[0], "2", "{rows}");
    assert!(said.contains("store 2 is not running") && said.contains("store 2 is running"), "{said}");
    assert_eq!(answer(&said, "regions").matches(", ").count(), 4 * 2, "four regions of three peers:\n{said}");
}

#[test]
fn each_store_may_die_with_the_coordinator() {
    let round = |store| format!("kill {store}\nput fruit {store}\nstores\nrestart {store}\n");
    let commands = [1, 2, 3].map(round).concat() + "get fruit\nkill 1\nkill 2\n regions\nwatch\nquit\n";
    let (status, said) = run(&["playground", "--regions", "2", "--api", "txn"], &commands);
    assert_eq!(status, Some(0), "{said}");
    assert!(said.contains("the stores host the coordinator"), "{said}");
    assert!(["2", "3"].iter().any(|id| answer(&said, "stores").ends_with(&format!("store {id} leads it"))), "{said}");
    assert_eq!(answer(&said, "get fruit"), "3", "{said}");
    assert_eq!(rows(&answer(&said, " regions"), "1 (down), 2 (down), 3").len(), 2, "{said}");
}

#[test]
fn a_region_gets_the_leader_that_it_is_given() {
    // The first region of a cluster with three stores has the fourth id.
    let commands = "transfer 4 1\ntransfer 4 3\nregions\ntransfer 4 9\ntransfer 5 1\nquit\n";
    let (status, said) = run(&["playground", "--regions", "1"], commands);
    assert_eq!(status, Some(1), "{said}");
    assert_eq!(answer(&said, "transfer 4 1"), "region 4 is led by store 1", "{said}");
    assert_eq!(answer(&said, "transfer 4 3"), "region 4 is led by store 3", "{said}");
    let rows = answer(&said, "regions");
    assert!(rows.lines().any(|line| cells(line).starts_with(&["4", "(first)", "(last)", "3"])), "{rows}");
    assert!(answer(&said, "transfer 4 9").starts_with("error: there is no store 9"), "{said}");
    assert!(answer(&said, "transfer 5 1").starts_with("error: the coordinator knows no region 5"), "{said}");
}

#[test]
fn a_data_directory_is_taken_up_again() {
    let data = tempfile::tempdir().unwrap();
    let arguments = ["playground", "--regions", "4", "--data-dir", data.path().to_str().unwrap()];
    let (status, said) = run(&arguments, "put fruit apple\nkill 1\nput colour green\nquit\n");
    assert_eq!(status, Some(0), "{said}");
    let (status, said) = run(&arguments, "get fruit\nget colour\nstores\nquit\n");
    assert_eq!(status, Some(0), "{said}");
    assert_eq!(
        (answer(&said, "get fruit").as_str(), answer(&said, "get colour").as_str()),
        ("apple", "green"),
        "{said}"
    );
    assert!(data.path().join("playground.log").is_file());
}

#[test]
fn a_transactional_playground_has_plain_keys_and_keeps_its_kind() {
    let data = tempfile::tempdir().unwrap();
    let arguments = ["playground", "--regions", "4", "--data-dir", data.path().to_str().unwrap()];
    let first = [&arguments[..], &["--api", "txn", "--load", "300", "--traffic", "100"]].concat();
    let (status, said) =
        run(&first, "put pear green\nput veg leek\nsplit q\nkill 1\ndelete veg\nput quince hard\nquit\n");
    assert!(status == Some(0) && said.contains("read back 300 keys") && said.contains("kind: txn"), "{said}");
    assert!(!said.contains("etcd's clients") && !said.contains("clients: 127.0.0.1:20160"), "{said}");
    assert_eq!(rows(&answer(&said, "split q"), "q").len(), 2, "{said}");

    let (status, said) = run(&arguments, "get pear\nscan p\nregions\nquit\n");
    assert!(status == Some(0) && said.contains("kind: txn"), "{said}");
    assert_eq!(answer(&said, "get pear"), "green", "{said}");
    assert_eq!(answer(&said, "scan p"), "KEY     VALUE\npear    green\nquince  hard", "{said}");
    let regions = answer(&said, "regions");
    assert_eq!((rows(&regions, "q").len(), rows(&regions, "4000").len()), (2, 2), "{regions}");

    let (status, said) = run(&[&arguments[..], &["--api", "raw"]].concat(), "quit\n");
    assert!(status == Some(1) && said.contains("holds a txn cluster"), "{said}");
}

#[test]
fn the_prompt_follows_the_first_client_of_an_open_playground() {
    let mut terminal = Terminal::start(&["playground", "--stores", "1", "--regions", "2"], 24, 200);
    let shown = terminal.wait_for("(for ctl)");
    assert!(shown.contains("kind: open"), "{shown}");
    let pd = shown.split("coordinator: ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap().to_owned();
    // Neither reads nor `ctl locks` decide the kind.
    enter(&mut terminal, "get fruit");
    terminal.wait_for("(there is no such key)");
    assert_eq!(run(&["ctl", "--pd", &pd, "get", "fruit"], "").0, Some(5));
    assert_eq!(run(&["ctl", "--pd", &pd, "locks"], "").0, Some(0));
    let (_, said) = run(&["ctl", "--pd", &pd, "top"], "");
    assert!(said.contains("kind open"), "{said}");
    crate::support::run(async {
        let client = tikv_client::TransactionClient::new(vec![pd]).await.unwrap();
        let mut txn = client.begin_optimistic().await.unwrap();
        txn.put("fruit".to_owned(), "apple").await.unwrap();
        txn.commit().await.unwrap();
    });
    enter(&mut terminal, "get fruit");
    terminal.wait_for("\napple");
    enter(&mut terminal, "quit");
    assert_eq!(terminal.end().0, Some(0));
}

#[test]
fn the_playground_ends_with_its_pipe() {
    let (status, said) = run(&["playground", "--stores", "1", "--regions", "1"], "PUT fruit apple\nst\n");
    assert_eq!(status, Some(0), "{said}");
    assert_eq!(answer(&said, "PUT fruit apple"), "'fruit' is set", "{said}");
    assert_eq!(rows(&answer(&said, "st"), "serving").len(), 1, "{said}");
    assert!(said.contains("store 1 is stopped"), "{said}");
}

#[test]
fn the_prompt_takes_keys_as_they_are_and_runs_the_commands_of_ctl() {
    let commands = [
        r"put a\x41 -",
        "put b 2",
        r"ctl get a\\x41",
        "scan 1",
        "scan b a",
        "get nothing",
        "ctl scan --from b --yes",
        "ctl help",
        "scheduler pause all",
        "ctl --pd 127.0.0.1:1 store",
        "put 🍎 🍐",
        "get 🍎",
        "scan c",
        "raftyard ctl kv count",
        "heal",
    ];
    let (status, said) = run(&["playground", "--stores", "1", "--regions", "1"], &commands.join("\n"));
    assert!(status == Some(1) && said.contains("1 of 15 commands failed"), "{said}");
    for (command, end) in [
        (r"ctl get a\\x41", "-"),
        ("scan 1", "-\n… and more, from 'b' on"),
        ("put 🍎 🍐", "'🍎' is set"),
        ("get 🍎", "🍐"),
        ("scan c", "🍐"),
        ("raftyard ctl kv count", "3"),
        ("scan b a", "there is no key in this range"),
        ("ctl scan --from b --yes", "KEY  VALUE\nb    2"),
        ("scheduler pause all", "until `scheduler resume all`"),
    ] {
        assert!(answer(&said, command).ends_with(end), "{command}:\n{said}");
    }
    assert!(answer(&said, "ctl help").contains("consistency-check"), "{said}");
    assert!(answer(&said, commands[9]).starts_with("error: unexpected argument '--pd'"), "{said}");
}

#[test]
fn a_playground_without_commands_serves_until_sigterm_and_says_where() {
    // The playground must choose another port than the usual one. If this call fails, another process has taken the
    // port already.
    let _taken = TcpListener::bind("127.0.0.1:2379");
    let mut playground = Program::start(&["playground", "--stores", "1", "--regions", "1"], "");
    let said = playground.wait_for("raftyard ctl --pd ");
    let pd = said.split_whitespace().nth(3).unwrap();
    playground.wait_for(&format!("export RAFTYARD_PD={pd}"));
    playground.wait_for("serving until SIGTERM");
    let (status, shown) = run(&["ctl", "--pd", pd, "store"], "");
    assert!(status == Some(0) && shown.lines().count() == 2, "{shown}");
    playground.terminate();
    let (status, said) = playground.end();
    assert_eq!(status.code(), Some(0), "{said}");
}

#[test]
fn lines_are_edited_on_a_terminal() {
    let mut terminal = Terminal::start(&["playground", "--api", "raw", "--stores", "3", "--regions", "40"], 24, 80);
    let mut say = |keys: &str, end: &str| {
        terminal.wait_for("raftyard> ");
        terminal.press(keys);
        terminal.wait_for(end)
    };
    say("put fruit apple\r", "\n'fruit' is set");
    say("get fruit\r", "\napple");
    // Up, and five times back.
    say("\x1b[A\x7f\x7f\x7f\x7f\x7fcolour\r", "(there is no such key)");
    let stores = say("stor\t\r", "\nthe ");
    assert!(stores.contains("stores"), "Tab completes the word:\n{stores}");
    let widths = stores.lines().filter(|line| line.contains("127.0.0.1")).map(|line| line.trim_end().chars().count());
    assert!(widths.clone().count() >= 3 && widths.clone().all(|width| width <= 80), "{stores}");
    say("watch\r", "more: `regions` shows them all");
    terminal.press("\r");
    terminal.wait_for("raftyard> ");
    terminal.press("kill 9\r");
    terminal.wait_for("raftyard> ");
    terminal.press("quit\r");
    let (status, said) = terminal.end();
    assert_eq!(status, Some(0), "a person sees what fails:\n{said}");
}

/// Types a command on a terminal.
fn enter(terminal: &mut Terminal, command: &str) {
    terminal.wait_for("raftyard> ");
    terminal.press(&format!("{command}\r"));
}

/// Watches until no move is under way, and the replicas and leaders of the stores, in the order of their ids, are as
/// wanted.
fn watch_until(terminal: &mut Terminal, what: &str, is_wanted: impl Fn(&[(usize, usize)]) -> bool) {
    enter(terminal, "watch");
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let shown = terminal.wait_for("REGION");
        let number = |text: &str| text.split_whitespace().next()?.parse().ok();
        let share = |rest: &str| Some((number(rest)?, number(rest.split_once(" leaders ")?.1)?));
        let shares: Vec<(usize, usize)> = shown.split(" replicas ").skip(1).filter_map(share).collect();
        if shown.contains("moves under way: none") && is_wanted(&shares) {
            return terminal.press("\r");
        }
        assert!(Instant::now() < deadline, "it did not come about that {what}:\n{shown}");
    }
}

#[test]
fn a_new_store_is_filled_and_a_restarted_store_leads_again() {
    let mut terminal = Terminal::start(&["playground", "--regions", "16"], 24, 100);
    let is_even =
        |stores: &[(usize, usize)]| stores.len() == 4 && stores.iter().all(|store| matches!(store, (11..=13, 3..=5)));
    enter(&mut terminal, "add-store");
    watch_until(&mut terminal, "the new store has its share", is_even);

    enter(&mut terminal, "kill 2");
    watch_until(&mut terminal, "three stores lead all regions", |stores| {
        stores.len() == 3 && stores.iter().map(|(_, leaders)| leaders).sum::<usize>() == 16
    });
    enter(&mut terminal, "restart 2");
    watch_until(&mut terminal, "the restarted store leads again", is_even);

    enter(&mut terminal, "scheduler evict 1");
    watch_until(&mut terminal, "the evicted store leads nothing", |stores| matches!(stores, [(11..=13, 0), _, _, _]));
    enter(&mut terminal, "scheduler");
    terminal.wait_for("evicted");
    enter(&mut terminal, "scheduler unevict 1");
    watch_until(&mut terminal, "the store leads again after its eviction", is_even);

    enter(&mut terminal, "scheduler pause filling");
    terminal.wait_for("error: ");
    enter(&mut terminal, "quit");
    let (status, said) = terminal.end();
    assert_eq!(status, Some(0), "{said}");
}

/// The rows of a table that have this in one of their cells.
fn rows<'a>(table: &'a str, cell: &str) -> Vec<&'a str> {
    table.lines().filter(|row| cells(row).contains(&cell)).collect()
}

#[test]
fn regions_are_split_and_moved_while_stores_come_and_go() {
    let mut terminal = Terminal::start(&["playground", "--regions", "1"], 24, 200);
    enter(&mut terminal, "put apple green");
    terminal.wait_for("Kind? [TXN/raw] ");
    terminal.press("raw\r");
    terminal.wait_for("raftyard> ");
    let mut say = |command: &str| {
        terminal.press(&format!("{command}\r"));
        terminal.wait_for("\n");
        terminal.wait_for("raftyard> ")
    };
    say("put pear yellow");
    let parts = say("split m");
    assert_eq!((rows(&parts, "(first)").len(), rows(&parts, "4").len(), rows(&parts, "m").len()), (1, 1, 2), "{parts}");
    assert_eq!(rows(&say("regions"), "1, 2, 3").len(), 2);
    // Otherwise the coordinator moves the regions itself.
    say("scheduler pause all");
    let added = say("add-store");
    assert!(added.contains("store 4 has joined; `watch` shows how the coordinator fills it"), "{added}");
    let moved = say("move 4 1 4");
    assert!(moved.contains("region 4 has moved from store 1 to store 4"), "{moved}");
    assert_eq!(rows(&say("regions"), "2, 3, 4").len(), 1);
    let removed = say("remove-store 2");
    assert!(removed.contains("store 2 is empty and gone"), "{removed}");
    assert_eq!(rows(&say("regions"), "1, 3, 4").len(), 2);
    assert_eq!(rows(&say("stores"), "serving").len(), 3);
    assert!(say("get apple").contains("green") && say("get pear").contains("yellow"));
    assert!(say("remove-store 3").contains("error: "), "three replicas need three stores");
    assert!(say("move 4 1 9").contains("error: "));
    terminal.press("quit\r");
    assert_eq!(terminal.end().0, Some(0));
}

#[test]
fn a_leader_that_is_cut_off_is_followed_by_another() {
    let commands = [
        "transfer 4 1",
        "partition 1|2 3",
        "put fruit apple",
        "regions",
        "watch",
        "partition 1|2|3",
        "partition 1|9",
        "partition one|2",
        "heal",
        "get fruit",
        "quit",
    ];
    let (status, said) = run(&["playground", "--regions", "1"], &commands.join("\n"));
    assert_eq!(status, Some(1), "{said}");
    assert_eq!(answer(&said, "partition 1|2 3"), "the network is cut; `heal` reconnects the stores", "{said}");
    assert_eq!(answer(&said, "put fruit apple"), "'fruit' is set", "{said}");
    let leader = rows(&answer(&said, "regions"), "4").first().map(|row| cells(row)[3].to_owned()).unwrap();
    assert!(["2", "3"].contains(&leader.as_str()), "store {leader} leads:\n{said}");
    assert_eq!(rows(&answer(&said, "watch"), "1, 2, 3").len(), 1, "{said}");
    assert!(answer(&said, "partition 1|9").contains("there is no store 9"), "{said}");
    assert!(answer(&said, "partition one|2").contains("\"one\" is no side"), "{said}");
    assert_eq!(answer(&said, "heal"), "all stores reach each other", "{said}");
    assert_eq!(answer(&said, "get fruit"), "apple", "{said}");
}

/// The cells of a row that are not empty.
fn cells(row: &str) -> Vec<&str> {
    row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
}
