//! Who is measured: stores that replicate, and the same work done by hand.

pub mod batched;
pub mod certificates;
pub mod children;
pub mod cluster;
pub mod disks;
pub mod etcd;
pub mod etcd_client;
pub mod in_memory;
pub mod links;
pub mod placing;
pub mod probed;
pub mod raw;
mod relay;
pub mod service;
pub mod site;
pub mod stepped;
pub mod written;

use std::sync::mpsc::Sender;

use bytes::Bytes;

use crate::harness::sample::EngineUse;

/// A write that a writer wants done.
#[derive(Clone, Debug)]
pub struct Write {
    /// The region that holds the key, counted from zero.
    pub region: usize,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

/// How a write ended.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    /// Which of the writers it belongs to.
    pub slot: usize,
    /// Whether it was acknowledged.
    pub acknowledged: bool,
}

/// Whom to tell that a write has ended.
#[derive(Clone, Debug)]
pub struct Done {
    /// Which of the writers waits for it.
    pub slot: usize,
    /// Where the writers listen.
    pub sender: Sender<Completion>,
}

impl Done {
    /// Tells the writer.
    pub fn tell(&self, acknowledged: bool) {
        // A turn that has failed does not listen any more.
        let _ = self.sender.send(Completion { slot: self.slot, acknowledged });
    }
}

/// Something that takes writes and makes them durable.
pub trait Side: Send + Sync + 'static {
    /// Begins a write; never waits for its end.
    fn write(&self, write: Write, done: Done);

    /// What the engines behind it have done since they were opened.
    fn engine_use(&self) -> EngineUse {
        EngineUse::default()
    }
}

/// The key of a region: its number first, so that regions are ranges.
pub fn key(region: usize, number: u64) -> Bytes {
    Bytes::from(format!("{region:05}{:011x}", number & 0xfff_ffff_ffff))
}

/// What [`key`] has made a key of.
pub fn region_and_number(key: &[u8]) -> (usize, u64) {
    let (region, number) = key.split_at(5);
    let read = |digits: &[u8], base: u32| {
        let value = |digit: &u8| char::from(*digit).to_digit(base).expect("a key has only digits");
        digits.iter().fold(0, |sum, digit| sum * u64::from(base) + u64::from(value(digit)))
    };
    (read(region, 10) as usize, read(number, 16))
}

/// The first key of a region.
pub fn first_key(region: usize) -> Bytes {
    Bytes::from(format!("{region:05}"))
}
