//! The bounds of a store's gRPC service. They follow from the budget of memory.

/// How much the service takes on. What is beyond a bound is answered as busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvConfig {
    /// Most requests that the store works on at a time.
    pub max_requests: usize,
    /// Most bytes of keys and values to be written that the store works on at a time. One request is always taken.
    pub max_write_bytes: usize,
    /// Answers that one `BatchCommands` stream has ready, from which on it begins no further request: its client does
    /// not read.
    pub max_unsent_answers: usize,
    /// Largest message that is taken, and most of all unfinished ones together, in bytes.
    pub max_message_bytes: usize,
    /// Most bytes of large answers that wait for their clients, unless one is alone.
    pub max_answer_bytes: usize,
    /// Most memory of one answer. A larger answer gets a final error.
    pub max_single_answer_bytes: usize,
}

impl Default for KvConfig {
    fn default() -> Self {
        Self {
            max_requests: 64 << 10,
            max_write_bytes: 512 << 20,
            max_unsent_answers: 4096,
            max_message_bytes: 1 << 30,
            max_answer_bytes: 256 << 20,
            max_single_answer_bytes: 16 << 30,
        }
    }
}
