//! Starts tasks on tokio.
//!
//! tokio compiles its scheduling code several times for each type of future that it is given. These functions
//! give it boxes, so that it is compiled once. That costs an allocation for each task.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::TaskTracker;

type AnyOutput = Box<dyn Any + Send>;

/// Runs `task` on the current runtime.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_on(&Handle::current(), task)
}

pub fn spawn_on(runtime: &Handle, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    fn boxed(runtime: &Handle, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        runtime.spawn(task)
    }
    boxed(runtime, Box::pin(task))
}

/// Runs `task` on the current runtime, and registers it with `tracker`, which can then wait for its end.
pub fn spawn_tracked(
    tracker: &TaskTracker,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    fn boxed(tracker: &TaskTracker, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        tracker.spawn(task)
    }
    boxed(tracker, Box::pin(task))
}

/// Runs `task` on `runtime`, and returns a handle for awaiting its result.
pub fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> Output<T> {
    fn boxed(runtime: &Handle, task: BoxFuture<'static, AnyOutput>) -> JoinHandle<AnyOutput> {
        runtime.spawn(task)
    }
    Output::of(boxed(runtime, Box::pin(task.map(|output| Box::new(output) as AnyOutput))))
}

/// Runs `job` on a thread of the current runtime that may block.
pub fn spawn_blocking<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> Output<T> {
    spawn_blocking_on(&Handle::current(), job)
}

pub fn spawn_blocking_on<T: Send + 'static>(
    runtime: &Handle,
    job: impl FnOnce() -> T + Send + 'static,
) -> Output<T> {
    fn boxed(runtime: &Handle, job: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
        runtime.spawn_blocking(job)
    }
    Output::of(boxed(runtime, Box::new(|| Box::new(job()))))
}

/// The result of a task. As with a [`JoinHandle`], the task goes on if this is dropped.
#[derive(Debug)]
pub struct Output<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T> Output<T> {
    const fn of(task: JoinHandle<AnyOutput>) -> Self {
        Self { task, output: PhantomData }
    }
}

impl<T: 'static> Future for Output<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.task.poll_unpin(cx).map_ok(|output| *output.downcast().expect("the task has boxed this type"))
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn caller_gets_the_result_or_the_panic_of_a_task() {
        assert_eq!(run_on(&Handle::current(), async { "done" }).await.unwrap(), "done");
        assert_eq!(spawn_blocking(|| 7).await.unwrap(), 7);
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn task_goes_on_when_its_output_is_dropped() {
        let (sender, receiver) = oneshot::channel();
        drop(run_on(&Handle::current(), async move { sender.send(7) }));
        assert_eq!(receiver.await, Ok(7));
    }

    #[tokio::test]
    async fn tracker_counts_a_task_from_its_spawn_to_its_end() {
        let tracker = TaskTracker::new();
        let task = spawn_tracked(&tracker, async {});
        assert_eq!(tracker.len(), 1);
        task.await.unwrap();
        assert!(tracker.is_empty());
    }
}
