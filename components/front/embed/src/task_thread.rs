//! The thread that runs the tasks of a store's layer and of its `replicas`.

use futures::channel::oneshot;
use futures::executor::block_on;
use futures::future::select;
use node::layers::Tasks;
use slog::{Logger, error};
use store::StoreError;
use types::StoreId;

use crate::owned_thread::OwnedThread;

/// Runs [`Tasks`]. When the thread is dropped, the tasks are dropped wherever they wait.
pub(crate) fn start(store: StoreId, tasks: Tasks, logger: Logger) -> Result<OwnedThread, StoreError> {
    let (stop, stopped) = oneshot::channel::<()>();
    let tasks = tasks.run(move |panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let cause = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown");
        error!(logger, "a task of the store has panicked; the other tasks go on"; "cause" => cause);
    });
    OwnedThread::start(&format!("tasks-{store}"), stop, move || drop(block_on(select(stopped, tasks))))
}
