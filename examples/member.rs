//! One member of an embedded cluster, as a process of its own: `docs/embedded-clusters.md` explains its parts.
//!
//! ```sh
//! member 1 new data 1=10.0.0.1:7400 2=10.0.0.2:7400 3=10.0.0.3:7400
//! ```
//!
//! The second word says how the member starts: `new` with a new cluster, `join` in the place of a lost member, `open`
//! at all later starts. With `tls=DIR` in front, connections are encrypted by `ca.pem`, `cert.pem` and `key.pem` in
//! that directory.
//!
//! Then each line of input is a request, behind a number with which its answer comes: `7 put KEY VALUE`, `8 get KEY`,
//! `9 replace 3 4`.

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use raftyard::{CertificateFiles, Config, Security, Store, StoreId, TcpNetwork, TcpOptions};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

const USAGE: &str = "usage: member [tls=DIR] ID new|join|open DATA ID=HOST:PORT ...";

fn open(words: &[String]) -> Result<Store, Box<dyn Error>> {
    let (security, words) = match words.first().and_then(|word| word.strip_prefix("tls=")) {
        Some(directory) => (secured(Path::new(directory))?, &words[1..]),
        None => (Security::plain(), words),
    };
    let [me, start, data, others @ ..] = words else { return Err(USAGE.into()) };
    let mut members = Vec::new();
    for other in others {
        let (id, address) = other.split_once('=').ok_or(USAGE)?;
        members.push((StoreId(id.parse()?), address.to_owned()));
    }
    let me = StoreId(me.parse()?);
    let own = members.iter().find(|(id, _)| *id == me).ok_or("the members must have this one among them")?;
    let options = TcpOptions { listen: own.1.clone(), security, ..Default::default() };
    let network = TcpNetwork::start(members.clone(), options)?;
    let config = Config::new(me, data, network)
        .members(members.into_iter().map(|(id, _)| id))
        .split_keys(["m"])
        .timeout(Duration::from_secs(5))
        .first_start(start == "new")
        .joins(start == "join");
    Ok(Store::open(config)?)
}

fn secured(directory: &Path) -> Result<Security, Box<dyn Error>> {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
    let files = CertificateFiles { ca, cert, key, ..Default::default() };
    Ok(Security::open(files, None)?)
}

async fn serve(store: &Store, request: &str) -> Result<String, Box<dyn Error>> {
    Ok(match request.split(' ').collect::<Vec<_>>()[..] {
        ["put", key, value] => {
            store.raw().put(key, value).await?;
            "done".to_owned()
        }
        ["get", key] => match store.raw().get(key).await? {
            Some(value) => format!("value {}", String::from_utf8_lossy(&value)),
            None => "no value".to_owned(),
        },
        ["replace", from, to] => {
            store.replace(StoreId(from.parse()?), StoreId(to.parse()?)).await?;
            "done".to_owned()
        }
        _ => return Err("say put KEY VALUE, get KEY or replace ID ID".into()),
    })
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let store = Arc::new(open(&words)?);
    println!("open");
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let store = Arc::clone(&store);
        tokio::spawn(async move {
            let (number, request) = line.split_once(' ').unwrap_or(("?", &line));
            match serve(&store, request).await {
                Ok(answer) => println!("{number} {answer}"),
                Err(error) => println!("{number} failed: {error}"),
            }
        });
    }
    Ok(())
}
