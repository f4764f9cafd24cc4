//! The threads and connections that serve the web UI's requests. None are left a minute after the last
//! request.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::task;
use ketcd_broker::Broker;
use ketcd_broker::auth::permissions::Permissions;
use ketcd_client::WEB_UI_CLIENT_ID;
use ketcd_handlers::dispatch::in_process::{self, InProcess};
use ketcd_operations::client::MayDescribe;
use ketcd_operations::client::incomplete::Gaps;
use ketcd_operations::prelude::*;
use ketcd_security::authorizer::{Operation, ResourceType};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::visitor::Visitor;

/// The most requests that are served concurrently. Others wait.
const CONCURRENT_MAX: usize = 4;
/// Time limit for each response of a broker.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long connections are used.
const LIFETIME: Duration = Duration::from_secs(60);

/// Asks a cluster, and returns JSON. It is a trait object, so that the code that serves it is compiled once
/// for all routes.
pub type Question = Box<dyn FnOnce(&mut Cluster) -> LocalBoxFuture<'_, Outcome<Vec<u8>>> + Send>;

/// The result of a [`Question`].
pub struct Answer {
    pub json: Vec<u8>,
    /// What is missing in it.
    pub gaps: Gaps,
}

pub struct Clusters {
    /// Idle clients, each with the time at which its connections are closed.
    idle: Mutex<Vec<(Cluster, Instant)>>,
    permits: Arc<Semaphore>,
}

impl Default for Clusters {
    fn default() -> Self {
        Self { idle: Mutex::default(), permits: Arc::new(Semaphore::new(CONCURRENT_MAX)) }
    }
}

impl Clusters {
    /// Serves a request on another thread: a list of all topics must not hold up elections. The work ends
    /// when this future is dropped.
    pub async fn ask(self: &Arc<Self>, visitor: Visitor, question: Question) -> Outcome<Answer> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let clusters = Arc::clone(self);
        let runtime = Handle::current();
        let abandoned = CancellationToken::new();
        let _abandons = abandoned.clone().drop_guard();
        let work = move || {
            let _permit = permit;
            let work = async {
                let (mut cluster, until) = clusters.take(&visitor.broker).await?;
                let Visitor { broker, address, .. } = &visitor;
                let first =
                    in_process::connect_as(broker, visitor.login(), *address, WEB_UI_CLIENT_ID, TIMEOUT)
                        .await?;
                cluster.resume(first, visitor.permissions().map(may_describe));
                // After an error the connections are closed: a late response may still come on one.
                let json = question(&mut cluster).await?;
                let gaps = std::mem::take(&mut cluster.gaps);
                clusters.put_back(cluster, until);
                Ok(Answer { json, gaps })
            };
            runtime.block_on(abandoned.run_until_cancelled(work))
        };
        let answer = task::spawn_blocking(work).await.ok().flatten();
        answer.unwrap_or_else(|| {
            Err(Error::new(ErrorKind::Internal, "this is a bug in ketcd: see the broker's log"))
        })
    }

    async fn take(self: &Arc<Self>, broker: &Arc<Broker>) -> Outcome<(Cluster, Instant)> {
        let idle = self.idle.lock().pop();
        if let Some(idle) = idle {
            return Ok(idle);
        }
        let clusters = Arc::clone(self);
        let until = tokio::time::Instant::now() + LIFETIME;
        task::spawn(async move {
            tokio::time::sleep_until(until).await;
            clusters.idle.lock().retain(|(_, end)| *end > until);
        });
        let own = Box::new(InProcess { broker: Arc::clone(broker), client_id: WEB_UI_CLIENT_ID });
        Ok((Cluster::of_broker(own, TIMEOUT).await?, until))
    }

    fn put_back(&self, cluster: Cluster, until: Instant) {
        let mut idle = self.idle.lock();
        if tokio::time::Instant::now() < until {
            idle.push((cluster, until));
        }
    }
}

/// As in Kafka, a user who may describe the cluster sees all groups.
fn may_describe(permissions: Permissions) -> MayDescribe {
    Box::new(move |kind, name| {
        kind == ResourceType::Group && permissions.whole_cluster(Operation::Describe)
            || permissions.allows(Operation::Describe, kind, name)
    })
}
