//! Auth: one user with a password, if the store has one. Only Authenticate is served: there is nothing to
//! administer.

use std::sync::Arc;
use std::task::{Context, Poll};

use etcd_client::proto::{PbAuthenticateRequest, PbAuthenticateResponse};
use ketcd_base::types::random;
use ketcd_security::Secret;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service as HttpService, http};
use tonic::server::{Grpc, NamedService};
use tonic::service::Interceptor;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::{RpcResult, Service, not_served};

/// The gRPC metadata key of the auth token.
const TOKEN: &str = "token";

/// The only user of a store with a password.
#[derive(Debug)]
pub struct Login {
    pub password: Secret,
    /// The auth token, which is valid until this process ends.
    pub token: String,
}

impl Login {
    pub fn new(password: Secret) -> Self {
        Self { password, token: random::uuid().simple().to_string() }
    }
}

/// Refuses requests without the auth token, if the store has a password.
#[derive(Clone)]
pub struct CheckToken(pub Option<Arc<Login>>);

impl Interceptor for CheckToken {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let Some(login) = &self.0 else { return Ok(request) };
        match request.metadata().get(TOKEN) {
            Some(token) if token.as_bytes() == login.token.as_bytes() => Ok(request),
            None => Err(Status::invalid_argument("etcdserver: user name is empty")),
            Some(_) => Err(Status::unauthenticated("etcdserver: invalid auth token")),
        }
    }
}

/// The service `etcdserverpb.Auth`.
#[derive(Clone)]
pub struct AuthServer(pub Service);

impl NamedService for AuthServer {
    const NAME: &'static str = "etcdserverpb.Auth";
}

impl HttpService<http::Request<Body>> for AuthServer {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = self.0.clone();
        let login = tower::service_fn(move |request: Request<PbAuthenticateRequest>| {
            std::future::ready(service.authenticate(request.get_ref()))
        });
        Box::pin(async move {
            match request.uri().path().rsplit('/').next() {
                Some("Authenticate") => Ok(Grpc::new(ProstCodec::default()).unary(login, request).await),
                call => {
                    let refused: RpcResult<()> = not_served(call.unwrap_or_default());
                    Ok(refused.map_or_else(Status::into_http, |_| http::Response::default()))
                }
            }
        })
    }
}

impl Service {
    fn authenticate(&self, given: &PbAuthenticateRequest) -> RpcResult<PbAuthenticateResponse> {
        let Some(login) = &self.login else {
            return Err(Status::failed_precondition("etcdserver: authentication is not enabled"));
        };
        if !login.password.equals(&given.password.as_str().into()) {
            return Err(Status::invalid_argument(
                "etcdserver: authentication failed, invalid user ID or password",
            ));
        }
        let token = login.token.clone();
        Ok(Response::new(PbAuthenticateResponse { header: self.current_header(), token }))
    }
}
