//! Finds out whether etcd serves a client that has neither a password nor a client certificate (rule X15).
//!
//! Each endpoint is asked, because each member has its own TLS settings. One open member makes etcd open. A
//! member that is down does not count, as long as another one gives an answer.

use futures_util::future::join_all;

use super::call_error::CallError;
use super::channel::UNUSED_KEY;
use super::client::Connector;
use crate::error::MetadataError;
use crate::options::{ConnectionOptions, TlsOptions};

/// How many regular checks are left out after etcd has refused a connection without a certificate. etcd logs
/// a warning for each such connection, and only a restart of a member can change the answer.
const CHECKS_LEFT_OUT: u32 = 20;

/// What keeps strangers out of etcd. The answer that is most likely to be, or to become, a leak comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    /// Nothing does at this endpoint.
    Open(String),
    Login,
    Certificate,
}

impl Connector {
    /// Fails with [`MetadataError::OpenEtcd`] if etcd must be protected and is not, and with
    /// [`MetadataError::Unreachable`] if no member shows whether it is.
    pub(crate) async fn check_protection(&self) -> Result<(), MetadataError> {
        if !self.options().must_be_protected {
            return Ok(());
        }
        match self.protection().await? {
            Protection::Open(endpoint) => Err(MetadataError::OpenEtcd { endpoint }),
            Protection::Login | Protection::Certificate => Ok(()),
        }
    }

    async fn protection(&self) -> Result<Protection, CallError> {
        let answers = join_all(self.endpoints().iter().map(|endpoint| self.protection_of(endpoint))).await;
        let weakest = answers.iter().flatten().min().cloned();
        let error = answers.into_iter().find_map(Result::err);
        weakest.ok_or_else(|| error.unwrap_or_else(|| CallError::not_sent("no endpoint")))
    }

    async fn protection_of(&self, endpoint: &str) -> Result<Protection, CallError> {
        let has_certificate = self.options().tls.as_ref().is_some_and(|tls| tls.identity.is_some());
        match self.ask_as_stranger(endpoint).await {
            Err(error) if has_certificate && is_connection_failure(&error) => {}
            answer => return answer,
        }

        // With TLS 1.3, a client whose certificate is missed may only see that its connection ends, as it
        // would if the member stopped. So the member must serve the certificate between two such failures.
        self.only_to(endpoint).get(UNUSED_KEY, None).await.map(drop).or_else(|error| match error {
            CallError::Operator(_) => Ok(()),
            error => Err(error),
        })?;
        match self.ask_as_stranger(endpoint).await {
            Err(error) if is_connection_failure(&error) => Ok(Protection::Certificate),
            answer => answer,
        }
    }

    /// Reads a key on a new connection that has no user and no client certificate.
    async fn ask_as_stranger(&self, endpoint: &str) -> Result<Protection, CallError> {
        let options = ConnectionOptions {
            tls: self.options().tls.clone().map(|tls| TlsOptions { identity: None, ..tls }),
            request_timeout: self.request_timeout(),
            ..ConnectionOptions::new(vec![endpoint.to_owned()])
        };
        let stranger = Self::new(options).map_err(|error| CallError::not_sent(error.to_string()))?;
        match stranger.get(UNUSED_KEY, None).await {
            Ok(_) => Ok(Protection::Open(endpoint.to_owned())),
            Err(CallError::Operator(_)) => Ok(Protection::Login),
            Err(error) if error.needs_login() => Ok(Protection::Login),
            Err(error) => Err(error),
        }
    }
}

/// Whether a call has failed at once, and without a word from etcd.
fn is_connection_failure(error: &CallError) -> bool {
    error.is_unresponsive() && *error != CallError::timed_out("request")
}

/// Follows the protection of etcd while a broker runs.
#[derive(Default)]
pub(super) struct ProtectionChecks {
    last: Option<Protection>,
    /// The broker's connection at the last answer. A restart of its member ends it.
    generation: u64,
    left_out: u32,
}

impl ProtectionChecks {
    /// Whether etcd was last seen to be open, although it must be protected or this broker has a user.
    pub async fn is_open(&mut self, connector: &Connector) -> bool {
        let options = connector.options();
        if !options.must_be_protected && options.user.is_none() {
            return false;
        }

        let generation = connector.generation();
        let is_settled = self.last == Some(Protection::Certificate) && self.generation == generation;
        if is_settled && self.left_out < CHECKS_LEFT_OUT {
            self.left_out += 1;
        } else if let Ok(protection) = connector.protection().await {
            *self = Self { last: Some(protection), generation, left_out: 0 };
        }
        matches!(self.last, Some(Protection::Open(_)))
    }
}
