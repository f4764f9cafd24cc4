//! Maintenance: status, alarms (never raised) and defragmentation. Calls that need peers or a snapshot format
//! are not implemented.

use etcd_client::proto::{
    PbAlarmRequest, PbAlarmResponse, PbDefragmentRequest, PbDefragmentResponse, PbDowngradeRequest,
    PbDowngradeResponse, PbHashKvRequest, PbHashKvResponse, PbHashRequest, PbHashResponse,
    PbMaintenanceService, PbMoveLeaderRequest, PbMoveLeaderResponse, PbSnapshotRequest, PbSnapshotResponse,
    PbStatusRequest, PbStatusResponse,
};
use tokio::sync::oneshot;
use tonic::{Request, Response};

use super::super::API_VERSION;
use super::super::writer::Command;
use super::{ResponseStream, RpcResult, Service, not_served};

#[tonic::async_trait]
impl PbMaintenanceService for Service {
    async fn alarm(&self, _: Request<PbAlarmRequest>) -> RpcResult<PbAlarmResponse> {
        Ok(Response::new(PbAlarmResponse { header: self.current_header(), alarms: Vec::new() }))
    }

    /// Returns the size of the file after the last commit, and of the keys and values in it. Without a file
    /// only the latter.
    async fn status(&self, _: Request<PbStatusRequest>) -> RpcResult<PbStatusResponse> {
        let (store, visible) = self.state.read();
        let in_use = i64::try_from(store.map.stored_bytes()).unwrap_or(i64::MAX);
        let file = i64::try_from(self.state.file_bytes()).unwrap_or(i64::MAX);
        Ok(Response::new(PbStatusResponse {
            header: Some(self.header(visible)),
            version: API_VERSION.to_owned(),
            db_size: file.max(in_use),
            db_size_in_use: in_use,
            leader: self.identity.member_id,
            raft_index: visible.unsigned_abs(),
            raft_applied_index: visible.unsigned_abs(),
            raft_term: 1,
            ..Default::default()
        }))
    }

    async fn defragment(&self, _: Request<PbDefragmentRequest>) -> RpcResult<PbDefragmentResponse> {
        let (reply, response) = oneshot::channel();
        self.send(Command::Defragment { reply }, response).await?;
        Ok(Response::new(PbDefragmentResponse { header: self.current_header() }))
    }

    async fn hash(&self, _: Request<PbHashRequest>) -> RpcResult<PbHashResponse> {
        not_served("Hash")
    }

    async fn hash_kv(&self, _: Request<PbHashKvRequest>) -> RpcResult<PbHashKvResponse> {
        not_served("HashKV")
    }

    type SnapshotStream = ResponseStream<PbSnapshotResponse>;

    async fn snapshot(&self, _: Request<PbSnapshotRequest>) -> RpcResult<Self::SnapshotStream> {
        not_served("Snapshot")
    }

    async fn move_leader(&self, _: Request<PbMoveLeaderRequest>) -> RpcResult<PbMoveLeaderResponse> {
        not_served("MoveLeader")
    }

    async fn downgrade(&self, _: Request<PbDowngradeRequest>) -> RpcResult<PbDowngradeResponse> {
        not_served("Downgrade")
    }
}
