//! The bar that shows on standard error how far a long piece of work is.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::ctl::output::duration;

/// A bar with a message, which leaves the screen when it is dropped; `None` without a terminal.
pub fn bar() -> Option<ProgressBar> {
    io::stderr().is_terminal().then(|| {
        let style = ProgressStyle::with_template("[{bar:30}] {wide_msg}").expect("the template is fixed and sound");
        ProgressBar::new(1).with_style(style.progress_chars("=> ")).with_finish(ProgressFinish::AndClear)
    })
}

/// Shows that `done` of `total` are done.
pub fn show(bar: &ProgressBar, done: u64, total: u64, message: String) {
    bar.set_length(total.max(1));
    bar.set_position(done.min(total));
    bar.set_message(message);
}

/// The end of a message: the share that is done, and the time that is left. Empty while these are unknown.
pub fn estimate(done: u64, total: u64, elapsed: Duration) -> String {
    if done == 0 || done > total {
        return String::new();
    }
    let left = Duration::try_from_secs_f64(elapsed.as_secs_f64() * (total - done) as f64 / done as f64);
    format!(", {} %, about {} left", done * 100 / total, duration(left.unwrap_or_default()))
}
