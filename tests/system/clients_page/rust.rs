//! The page's programs in Rust. This file has copies, because a build of their own would take minutes.

use std::env;
use std::process::Command;

use super::page::{blocks, replace_once};
use super::server::Server;
use crate::support::run;

/// With the server's address in this variable, the test is the page's program.
const SERVER: &str = "RAFTYARD_TEST_SERVER";

/// This variable says which program.
const PROGRAM: &str = "RAFTYARD_TEST_PROGRAM";

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = tikv_client::TransactionClient::new(vec![env::var(SERVER).unwrap()]).await?;
    let mut txn = client.begin_optimistic().await?;
    txn.put("fruit".to_owned(), "apple").await?;
    txn.commit().await?;
    let mut txn = client.begin_optimistic().await?;
    let value = txn.get("fruit".to_owned()).await?;
    txn.rollback().await?;
    println!("{}", String::from_utf8_lossy(&value.unwrap_or_default()));
    Ok(())
}

fn database() -> Result<(), raftyard::Error> {
    let db = raftyard::connect([env::var(SERVER).unwrap()]).wait()?;
    db.put("fruit", "apple").wait()?;
    println!("{}", String::from_utf8_lossy(&db.get("fruit").wait()?.unwrap_or_default()));
    Ok(())
}

#[test]
fn rust_writes_and_reads() {
    if env::var_os(SERVER).is_some() {
        return if env::var(PROGRAM).unwrap() == "database" { database().unwrap() } else { main().unwrap() };
    }
    let [own, of_tikv] = blocks("rust");
    for program in [own.replace("raftyard_db", "raftyard").replace("fn main", "fn database"), of_tikv] {
        let program = replace_once(&program, "\"127.0.0.1:20160\"", "env::var(SERVER).unwrap()");
        assert!(include_str!("rust.rs").contains(&program), "{} must have the page's program:\n{program}", file!());
    }
    run(async {
        let server = Server::playground();
        let program = |name: &str| {
            let mut child = Command::new(env::current_exe().unwrap());
            // Without `--quiet` the name of the test would stand in the line of the program's output.
            child.args(["--exact", "clients_page::rust::rust_writes_and_reads", "--nocapture", "--quiet"]);
            child.env(SERVER, &server.address).env(PROGRAM, name);
            child
        };
        server.expect_apple(|| program("tikv")).await;
        server.expect_apple(|| program("database")).await;
    });
}
