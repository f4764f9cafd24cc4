//! The gRPC services: they convert between etcd's messages and the store.

mod auth;
mod cluster;
mod kv;
mod lease;
mod maintenance;
mod watch;

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use auth::{AuthServer, CheckToken, Login};
use etcd_client::proto::PbResponseHeader;
use futures_util::Stream;
use ketcd_base::types::Clock;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Response, Status};

use super::error::RequestError;
use super::file::Identity;
use super::range::header;
use super::txn::Execution;
use super::writer::{self, Command, VisibleStore};

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type RpcResult<T> = Result<Response<T>, Status>;

/// The services of one store, and their common state. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    /// `None`: every client may do everything.
    pub login: Option<Arc<Login>>,
    pub state: Arc<VisibleStore>,
    /// The queue of the writer; bounded.
    pub commands: mpsc::Sender<Command>,
    /// The ids of the store.
    pub identity: Identity,
    /// The clock for leases.
    pub clock: Clock,
    /// Notified when the next lease deadline may have become earlier.
    pub leases_changed: Arc<Notify>,
    /// Interval of progress notifications for idle watches that request them.
    pub progress_interval: Duration,
    /// Cancelled at shutdown.
    pub closing: CancellationToken,
    /// Tasks that must end before the store is closed.
    pub tasks: TaskTracker,
    /// The URL for clients.
    pub endpoint: Arc<str>,
}

/// The error for a call that this store does not implement.
fn not_served<T>(call: &str) -> Result<T, Status> {
    Err(Status::unimplemented(format!("the embedded etcd does not serve {call}")))
}

impl Service {
    /// Runs a write and waits until it is durable.
    ///
    /// Errors: the reason for a refusal; [`RequestError::Stopped`] if the outcome is unknown.
    pub async fn submit<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Execution<'_>) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let (write, response) = writer::write(run);
        self.send(Command::Write(write), response).await
    }

    /// Sends a command to the writer and waits for its response.
    pub async fn send<T>(
        &self,
        command: Command,
        response: oneshot::Receiver<Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        self.commands.send(command).await.map_err(|_| RequestError::Stopped)?;
        response.await.map_err(|_| RequestError::Stopped)?
    }

    /// The header of a response, with a revision.
    pub fn header(&self, revision: i64) -> PbResponseHeader {
        self.complete(Some(header(revision)))
    }

    /// The header with the newest visible revision.
    fn current_header(&self) -> Option<PbResponseHeader> {
        Some(self.header(self.state.read().1))
    }

    /// Adds the ids to a header of the store.
    pub fn complete(&self, header: Option<PbResponseHeader>) -> PbResponseHeader {
        PbResponseHeader {
            cluster_id: self.identity.cluster_id,
            member_id: self.identity.member_id,
            revision: header.map_or(0, |header| header.revision),
            raft_term: 1,
        }
    }

    /// Runs a write and returns its response, whose header gets the ids of this store.
    async fn write<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Execution<'_>) -> Result<T, RequestError> + Send + 'static,
        header_of: fn(&mut T) -> &mut Option<PbResponseHeader>,
    ) -> RpcResult<T> {
        let mut response = self.submit(run).await?;
        let header = header_of(&mut response);
        *header = Some(self.complete(header.take()));
        Ok(Response::new(response))
    }
}
