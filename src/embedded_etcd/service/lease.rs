//! Lease: grant, revoke, keep-alive, time-to-live, list.

use etcd_client::proto::{
    PbLeaseGrantRequest, PbLeaseGrantResponse, PbLeaseKeepAliveRequest, PbLeaseKeepAliveResponse,
    PbLeaseLeasesRequest, PbLeaseLeasesResponse, PbLeaseRevokeRequest, PbLeaseRevokeResponse, PbLeaseService,
    PbLeaseStatus, PbLeaseTimeToLiveRequest, PbLeaseTimeToLiveResponse,
};
use futures_util::StreamExt;
use ketcd_base::types::random;
use tonic::{Request, Response, Streaming};

use super::{ResponseStream, RpcResult, Service};

impl Service {
    /// Renews a lease. TTL 0 means that it does not exist.
    fn renew(&self, id: i64) -> PbLeaseKeepAliveResponse {
        let now = self.clock.moment();
        let ttl = self.state.write().leases.renew(id, now).unwrap_or(0);
        PbLeaseKeepAliveResponse { header: self.current_header(), id, ttl }
    }
}

#[tonic::async_trait]
impl PbLeaseService for Service {
    async fn lease_grant(&self, request: Request<PbLeaseGrantRequest>) -> RpcResult<PbLeaseGrantResponse> {
        let PbLeaseGrantRequest { ttl, id } = request.into_inner();
        let id = match id {
            0 => i64::try_from(random::below(i64::MAX.unsigned_abs())).unwrap_or(0) + 1,
            chosen => chosen,
        };
        let granted =
            self.write(move |execution| execution.grant(id, ttl), |response| &mut response.header).await;
        self.leases_changed.notify_one();
        granted
    }

    async fn lease_revoke(&self, request: Request<PbLeaseRevokeRequest>) -> RpcResult<PbLeaseRevokeResponse> {
        let id = request.into_inner().id;
        self.write(move |execution| execution.revoke(id), |response| &mut response.header).await
    }

    type LeaseKeepAliveStream = ResponseStream<PbLeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<PbLeaseKeepAliveRequest>>,
    ) -> RpcResult<Self::LeaseKeepAliveStream> {
        let service = self.clone();
        let closing = self.closing.clone().cancelled_owned();
        let responses = request
            .into_inner()
            .map(move |message| message.map(|renewal| service.renew(renewal.id)))
            .take_until(closing);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<PbLeaseTimeToLiveRequest>,
    ) -> RpcResult<PbLeaseTimeToLiveResponse> {
        let PbLeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let now = self.clock.moment();
        let (store, visible) = self.state.read();
        let mut response = PbLeaseTimeToLiveResponse {
            header: Some(self.header(visible)),
            id,
            ttl: -1,
            ..Default::default()
        };
        // Rounded down, and -1 for a lease that has expired or does not exist, as in etcd.
        if let Some(lease) = store.leases.get(id).filter(|lease| lease.deadline > now) {
            response.ttl = i64::try_from((lease.deadline - now).as_secs()).unwrap_or(i64::MAX);
            response.granted_ttl = lease.ttl;
            if keys {
                response.keys = lease.keys.iter().map(|key| key.to_vec()).collect();
            }
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(&self, _: Request<PbLeaseLeasesRequest>) -> RpcResult<PbLeaseLeasesResponse> {
        let (store, visible) = self.state.read();
        let leases = store.leases.ids().map(|id| PbLeaseStatus { id }).collect();
        Ok(Response::new(PbLeaseLeasesResponse { header: Some(self.header(visible)), leases }))
    }
}
