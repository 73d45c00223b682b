//! The client of Raftyard's servers. It needs no RocksDB and no C++.
//!
//! ```no_run
//! use raftyard_db::{Error, Table};
//!
//! const STOCK: Table<String, u64> = Table::json("stock");
//!
//! fn main() -> Result<(), Error> {
//!     let db = raftyard_db::connect(["10.0.0.1:20160", "10.0.0.2:20160"]).wait()?; // or .await
//!     db.transact(async |txn| Ok(STOCK.add(&txn, "tea", 12))).wait()?;
//!     println!("{:?}", STOCK.get(&db, "tea").wait()?);
//!     Ok(())
//! }
//! ```
//!
//! Begin with [`Database`] and [`Table`]. The crate `raftyard` has the same types, and can put a store or a server into
//! the program. This client works with the servers of its release, and of all later ones.

pub use client::database::{ConnectOptions, connect, connect_with};
pub use net::{CertificateFiles, Security, SecurityError};
pub use txn::Error;
pub use txn::api::*;
