//! Cluster: a list of one member.

use etcd_client::proto::{
    PbClusterService, PbMember, PbMemberAddRequest, PbMemberAddResponse, PbMemberListRequest,
    PbMemberListResponse, PbMemberPromoteRequest, PbMemberPromoteResponse, PbMemberRemoveRequest,
    PbMemberRemoveResponse, PbMemberUpdateRequest, PbMemberUpdateResponse,
};
use tonic::{Request, Response};

use super::{RpcResult, Service, not_served};

#[tonic::async_trait]
impl PbClusterService for Service {
    async fn member_list(&self, _: Request<PbMemberListRequest>) -> RpcResult<PbMemberListResponse> {
        let member = PbMember {
            id: self.identity.member_id,
            name: "ketcd-embedded".to_owned(),
            client_ur_ls: vec![self.endpoint.to_string()],
            ..Default::default()
        };
        Ok(Response::new(PbMemberListResponse { header: self.current_header(), members: vec![member] }))
    }

    async fn member_add(&self, _: Request<PbMemberAddRequest>) -> RpcResult<PbMemberAddResponse> {
        not_served("MemberAdd")
    }

    async fn member_remove(&self, _: Request<PbMemberRemoveRequest>) -> RpcResult<PbMemberRemoveResponse> {
        not_served("MemberRemove")
    }

    async fn member_update(&self, _: Request<PbMemberUpdateRequest>) -> RpcResult<PbMemberUpdateResponse> {
        not_served("MemberUpdate")
    }

    async fn member_promote(&self, _: Request<PbMemberPromoteRequest>) -> RpcResult<PbMemberPromoteResponse> {
        not_served("MemberPromote")
    }
}
