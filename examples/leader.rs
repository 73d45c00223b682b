//! Processes that elect a leader, and a journal that only the leader can write. `docs/leases.md` explains the parts.
//!
//! ```sh
//! leader 1 new data 0.0.0.0:7400 10.0.0.1:7400 10.0.0.2:7400 10.0.0.3:7400
//! ```
//!
//! The words are the member's id, `new` or `open`, its directory, the address at which it listens, and the addresses of
//! all members. Then each line of input is a request, behind a number with which its answer comes: `1 campaign`,
//! `2 write TEXT`, `3 resign`, `4 leader`, `5 journal`. Stop the leader with Ctrl-Z until another process leads. After
//! `fg`, its `write` is refused.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use raftyard::leases::{Lock, Token};
use raftyard::{Config, KeyRange, Store, StoreId, TcpNetwork, TcpOptions, TxnError};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::sync::Mutex;

/// The name of the election.
pub const ELECTION: &str = "writer";
/// A dead leader is replaced after this time. It is short for a demonstration: give ten seconds in production.
pub const TTL: Duration = Duration::from_secs(3);

/// Adds a line to the journal, with the writer's token. Fails with `LeaseEnded` if the token is no longer the leader's.
pub async fn write(store: &Store, token: Token, text: &str) -> Result<(), TxnError> {
    let append = |txn: raftyard::Transaction| async move {
        txn.guard(token).await?;
        let last = txn.get("length").await?.and_then(|bytes| bytes[..].try_into().ok());
        let length = last.map_or(0, u64::from_be_bytes) + 1;
        txn.put("length", length.to_be_bytes());
        txn.put(format!("journal/{length:020}"), format!("{token}:{text}"));
        Ok(())
    };
    store.database().transact(append).await
}

/// All lines of the journal. Their tokens never go down.
pub async fn journal(store: &Store) -> Result<Vec<String>, TxnError> {
    let lines = store.database().range(KeyRange::prefix("journal/")).all().await?;
    Ok(lines.iter().map(|(_, line)| String::from_utf8_lossy(line).into_owned()).collect())
}

struct Member {
    store: Store,
    name: String,
    /// This process believes that it leads. It may be wrong at any moment, so each write is guarded.
    leadership: Mutex<Option<Lock>>,
}

impl Member {
    async fn serve(&self, request: &str) -> Result<String, Box<dyn Error>> {
        let election = self.store.database().election(ELECTION)?;
        Ok(match request.split_once(' ').unwrap_or((request, "")) {
            ("campaign", "") => {
                // A lock is not reentrant: the campaign would wait behind this process's own leadership.
                self.leadership.lock().await.take();
                let lock = election.campaign(&self.name, TTL).await?;
                format!("leads {}", self.leadership.lock().await.insert(lock).token())
            }
            ("write", text) => {
                let token = self.leadership.lock().await.as_ref().map(Lock::token).ok_or("campaign first")?;
                match write(&self.store, token, text).await {
                    Err(TxnError::LeaseEnded { .. }) => "refused".to_owned(),
                    result => result.map(|()| "written".to_owned())?,
                }
            }
            ("resign", "") => {
                let lock = self.leadership.lock().await.take().ok_or("campaign first")?;
                if lock.release().await? { "resigned" } else { "was deposed" }.to_owned()
            }
            ("leader", "") => match election.leader().await? {
                Some(leader) => format!("{} {}", String::from_utf8_lossy(&leader.value), leader.token),
                None => "none".to_owned(),
            },
            ("journal", "") => journal(&self.store).await?.join(" "),
            _ => return Err("say campaign, write TEXT, resign, leader or journal".into()),
        })
    }
}

fn open(words: &[String]) -> Result<Member, Box<dyn Error>> {
    let [id, start, data, listen, addresses @ ..] = words else {
        return Err("usage: leader ID new|open DATA LISTEN HOST:PORT ...".into());
    };
    let me = StoreId(id.parse()?);
    let members = (1..).map(StoreId).zip(addresses);
    let (_, own) = members.clone().find(|(id, _)| *id == me).ok_or("this member has no address")?;
    let options = TcpOptions { listen: listen.clone(), advertise: own.clone(), ..Default::default() };
    let config = Config::new(me, data, TcpNetwork::start(members.clone(), options)?).members(members.map(|(id, _)| id));
    let store = Store::open(config.transactions().leases("leases/").first_start(start == "new"))?;
    Ok(Member { store, name: id.clone(), leadership: Mutex::default() })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let member = Arc::new(open(&Vec::from_iter(std::env::args().skip(1))).map_err(|error| error.to_string())?);
    println!("open");
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let member = Arc::clone(&member);
        tokio::spawn(async move {
            let (number, request) = line.split_once(' ').unwrap_or(("?", &line));
            println!("{number} {}", member.serve(request).await.unwrap_or_else(|error| format!("failed: {error}")));
        });
    }
    Ok(())
}
