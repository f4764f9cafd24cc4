//! Tasks: work outside of the shard, whose result is a command.

use futures_util::FutureExt as _;
use tokio::sync::{mpsc, oneshot};

use super::counter::Publish;
use super::*;
use crate::runtime::testing::memory::MemoryLog;

/// A started task, and the sender that ends it.
type Started = (Task, oneshot::Sender<()>);

/// A coordinator whose tasks the test ends.
fn coordinator_with_tasks(log: &MemoryLog) -> (Arc<Coordinator<Counters>>, mpsc::Receiver<Started>) {
    let (started, tasks) = mpsc::channel(1);
    let run = move |task: Task| -> BoxFuture<Command> {
        let (end, ended) = oneshot::channel();
        let ticket = task.ticket;
        started.try_send((task, end)).unwrap();
        Box::pin(async move {
            ended.await.unwrap();
            Command::Published(ticket)
        })
    };
    let coordinator = Coordinator::new(options(), WAIT_MS, Arc::default(), Clock::system(), Box::new(run));
    lead(&coordinator, log, 1);
    (coordinator, tasks)
}

fn publish(coordinator: &Coordinator<Counters>, name: &str, value: i64) -> Asked<()> {
    Box::pin(coordinator.ask(name, Publish(Counter { name: name.into(), value })))
}

#[tokio::test]
async fn task_starts_when_its_records_are_committed_and_its_result_is_a_command() {
    let log = MemoryLog::new();
    log.hold_commits();
    let (coordinator, mut tasks) = coordinator_with_tasks(&log);
    let mut published = publish(&coordinator, "a", 7);
    tokio::task::yield_now().await;
    assert!(tasks.try_recv().is_err(), "the record is not committed");
    log.commit();
    let (task, end) = in_time(tasks.recv()).await.unwrap();
    assert_eq!((task.value, task.epoch), (7, LeaderEpoch(1)));
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(7), "other requests do not wait for the task");
    assert!(published.as_mut().now_or_never().is_none());
    end.send(()).unwrap();
    assert_eq!(in_time(published).await, Ok(()));
}

#[tokio::test]
async fn task_ends_with_the_leader_epoch() {
    let log = MemoryLog::new();
    let (coordinator, mut tasks) = coordinator_with_tasks(&log);
    let published = publish(&coordinator, "a", 7);
    let (_, mut end) = in_time(tasks.recv()).await.unwrap();
    lead(&coordinator, &log, 2);
    assert_eq!(in_time(published).await, Err(ErrorCode::NotCoordinator));
    in_time(end.closed()).await;
    loaded(&coordinator).await;
    assert_eq!(in_time(get(&coordinator, "a")).await, Ok(7));
}

#[tokio::test]
async fn result_of_a_task_waits_until_enough_replicas_are_in_sync() {
    let log = MemoryLog::new();
    let (coordinator, mut tasks) = coordinator_with_tasks(&log);
    let mut published = publish(&coordinator, "a", 7);
    let (_, end) = in_time(tasks.recv()).await.unwrap();
    log.set_in_sync(false);
    end.send(()).unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(20), &mut published).await.is_err());
    log.set_in_sync(true);
    assert_eq!(in_time(published).await, Ok(()));
}
