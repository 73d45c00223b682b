//! What signals ask of the process: to end, or to open its log file anew.

use std::io;
use std::process;

use futures::future::OptionFuture;
use observe::Reopen;
use runtime::spawn::{Spawner, ThreadSpawner};
use slog::{Logger, info};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// The status of a process that ended at once because it was asked to twice.
const STATUS_AT_ONCE: i32 = 130;

/// Told when the process gets SIGTERM or SIGINT; at a second one the process ends at once, which loses nothing that was
/// acknowledged. Clones are told the same.
#[derive(Clone)]
pub struct Signals {
    first: watch::Receiver<Option<&'static str>>,
}

impl Signals {
    /// Listens from now on, by a thread of its own: the thread that handles the signal may be blocked.
    ///
    /// SIGHUP has a log file opened anew. Where there is none, the terminal is gone that shows the log, and the process
    /// ends. Under `nohup` it goes on.
    ///
    /// # Errors
    /// When the thread or the listening cannot be had.
    pub fn listen(logger: &Logger, log_file: Option<&Reopen>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut incoming = {
            // What comes from here on waits to be received.
            let _inside = runtime.enter();
            Incoming {
                terminate: signal(SignalKind::terminate())?,
                interrupt: signal(SignalKind::interrupt())?,
                hang_up: (log_file.is_some() || !ignores_hang_up())
                    .then(|| signal(SignalKind::hangup()))
                    .transpose()?,
                logger: logger.clone(),
                log_file: log_file.cloned(),
            }
        };
        let (told, first) = watch::channel(None);
        let logger = logger.clone();
        let listen = move || {
            let name = runtime.block_on(incoming.next());
            info!(logger, "asked to end"; "signal" => name);
            told.send_replace(Some(name));
            runtime.block_on(incoming.next());
            process::exit(STATUS_AT_ONCE);
        };
        ThreadSpawner.spawn("signals", Box::new(listen))?;
        Ok(Self { first })
    }

    /// The signal that came, if one has.
    pub fn received(&self) -> Option<&'static str> {
        *self.first.borrow()
    }

    /// Waits until the process shall end; gives the signal's name.
    pub async fn wait(&self) -> &'static str {
        let mut first = self.first.clone();
        let name = first.wait_for(Option::is_some).await.ok().and_then(|name| *name);
        name.expect("the thread that listens does not end before the process")
    }
}

/// Whether the process was started with SIGHUP ignored, as by `nohup`. A handler would undo that.
fn ignores_hang_up() -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the present one there.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

struct Incoming {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Option<Signal>,
    logger: Logger,
    log_file: Option<Reopen>,
}

impl Incoming {
    /// The next signal that asks the process to end.
    async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                Some(_) = OptionFuture::from(self.hang_up.as_mut().map(Signal::recv)) => {
                    let Some(log_file) = &self.log_file else { return "SIGHUP" };
                    log_file.ask();
                    // The new file begins with this line.
                    info!(self.logger, "log file opened anew");
                }
            }
        }
    }
}
