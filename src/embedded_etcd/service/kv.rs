//! KV: Range, Put, DeleteRange, Txn, Compact.

use etcd_client::proto::{
    PbCompactionRequest, PbCompactionResponse, PbDeleteRequest, PbDeleteResponse, PbKvService, PbPutRequest,
    PbPutResponse, PbRangeRequest, PbRangeResponse, PbRangeStreamResponse, PbTxnRequest, PbTxnResponse,
};
use tonic::{Request, Response};

use super::super::range::range;
use super::super::writer::{self, Command};
use super::{ResponseStream, RpcResult, Service, not_served};

#[tonic::async_trait]
impl PbKvService for Service {
    async fn range(&self, request: Request<PbRangeRequest>) -> RpcResult<PbRangeResponse> {
        let mut response = {
            let (store, visible) = self.state.read();
            range(&store.map, request.get_ref(), visible)?
        };
        response.header = Some(self.complete(response.header));
        Ok(Response::new(response))
    }

    type RangeStreamStream = ResponseStream<PbRangeStreamResponse>;

    async fn range_stream(&self, _: Request<PbRangeRequest>) -> RpcResult<Self::RangeStreamStream> {
        not_served("RangeStream")
    }

    async fn put(&self, request: Request<PbPutRequest>) -> RpcResult<PbPutResponse> {
        let request = request.into_inner();
        self.write(move |execution| execution.put(request), |response| &mut response.header).await
    }

    async fn delete_range(&self, request: Request<PbDeleteRequest>) -> RpcResult<PbDeleteResponse> {
        let request = request.into_inner();
        self.write(move |execution| execution.delete(&request), |response| &mut response.header).await
    }

    async fn txn(&self, request: Request<PbTxnRequest>) -> RpcResult<PbTxnResponse> {
        let request = request.into_inner();
        self.write(move |execution| execution.txn(request), |response| &mut response.header).await
    }

    async fn compact(&self, request: Request<PbCompactionRequest>) -> RpcResult<PbCompactionResponse> {
        let revision = request.into_inner().revision;
        let (write, receiver) = writer::write(move |execution| execution.compact(revision));
        let response = self.send(Command::Compact(write), receiver).await?;
        Ok(Response::new(PbCompactionResponse { header: Some(self.complete(response.header)) }))
    }
}
