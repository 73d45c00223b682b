//! The thread that runs the tasks of a store's layer and of its `replicas`.

use std::thread::{self, ThreadId};

use futures::channel::oneshot;
use futures::executor::block_on;
use futures::future::select;
use node::layers::Tasks;
use runtime::spawn::{Spawner, Thread};
use slog::{Logger, error};
use store::StoreError;
use types::StoreId;

/// Runs [`Tasks`]. When it is dropped, the tasks are dropped wherever they wait, and the thread ends.
pub(crate) struct TaskThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<Thread>,
    /// The thread tells its id before it runs a task.
    id: oneshot::Receiver<ThreadId>,
}

impl TaskThread {
    pub(crate) fn start(
        spawner: &dyn Spawner,
        store: StoreId,
        tasks: Tasks,
        logger: Logger,
    ) -> Result<Self, StoreError> {
        let ((stop, stopped), (tell_id, id)) = (oneshot::channel::<()>(), oneshot::channel());
        let tasks = tasks.run(move |panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let cause = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown");
            error!(logger, "a task of the store has panicked; the other tasks go on"; "cause" => cause);
        });
        let work = move || {
            // The owner may be gone already.
            let _ = tell_id.send(thread::current().id());
            drop(block_on(select(stopped, tasks)));
        };
        let thread = spawner.spawn(&format!("tasks-{store}"), Box::new(work)).map_err(StoreError::Thread)?;
        Ok(Self { stop: Some(stop), thread: Some(thread), id })
    }
}

impl Drop for TaskThread {
    fn drop(&mut self) {
        self.stop = None;
        // A task may hold the last reference to its store. The thread then cannot wait for itself.
        let is_own = self.id.try_recv() == Ok(Some(thread::current().id()));
        if let Some(thread) = self.thread.take().filter(|_| !is_own) {
            let _ = thread.join();
        }
    }
}
