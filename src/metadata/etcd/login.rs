//! The login to etcd, which all connections of a broker share.
//!
//! etcd hashes the password for each login, also if the client no longer waits. That costs as much as
//! hundreds of other calls, so repeated logins can keep an etcd with little CPU time from ever responding.
//! Therefore an auth token outlives its connection, one login runs at a time and outlives the call that began
//! it, and a failed one is repeated after a growing pause.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::Channel;
use hyper::header::HeaderValue;
use ketcd_base::types::{Backoff, task};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::call_error::{AUTH_DISABLED, CallError};
use super::channel;
use super::response_time::ResponseTime;
use crate::options::{ConnectionOptions, Password};

/// Maximum wait for the response to a login. On a dead connection, the pings end it earlier.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses after the second failure in a row, and after each further one.
const BACKOFF: Backoff = Backoff::from_millis(500, 8_000);

/// What a call shows to etcd.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Identity {
    /// There is no user, or etcd has no authentication.
    Anonymous,
    Token(HeaderValue),
}

impl Identity {
    pub fn token(&self) -> Option<HeaderValue> {
        match self {
            Self::Anonymous => None,
            Self::Token(token) => Some(token.clone()),
        }
    }
}

pub(super) struct Login {
    user: Option<String>,
    password: Option<Password>,
    /// Whether a server without authentication is accepted.
    is_optional: bool,
    /// The result of the last login, until etcd refuses it.
    identity: Mutex<Option<Identity>>,
    /// Locked while a login runs.
    last_failure: Arc<tokio::sync::Mutex<Option<LoginFailure>>>,
}

struct LoginFailure {
    error: CallError,
    /// Another password is tried without a pause.
    password: String,
    at: Instant,
    in_a_row: u32,
}

impl Login {
    pub fn new(options: &ConnectionOptions) -> Self {
        Self {
            user: options.user.clone(),
            password: options.password.clone(),
            is_optional: options.is_login_optional,
            identity: Mutex::default(),
            last_failure: Arc::default(),
        }
    }

    /// `None` if the next call has to log in.
    pub fn current(&self) -> Option<Identity> {
        if self.user.is_none() {
            return Some(Identity::Anonymous);
        }
        self.identity.lock().clone()
    }

    /// Makes the next call log in, unless a login has replaced `refused` already.
    pub fn forget(&self, refused: &Identity) {
        self.identity.lock().take_if(|current| current == refused);
    }

    /// The identity for a call on `channel`. Logs in if there is none.
    pub async fn identity(
        self: &Arc<Self>,
        channel: &Channel,
        time: &ResponseTime,
    ) -> Result<Identity, CallError> {
        if let Some(identity) = self.current() {
            return Ok(identity);
        }

        // All connections wait for this login, so it must not go to a member that hangs.
        let responds = Box::pin(channel::responds(channel.clone(), None));
        time.within_timeout(responds).await.ok_or_else(|| CallError::timed_out("request"))??;

        tokio::select! {
            biased;
            identity = self.join_or_begin(channel.clone()) => identity,
            () = time.until_timeout(Instant::now()) => Err(CallError::timed_out("login")),
        }
    }

    async fn join_or_begin(self: &Arc<Self>, channel: Channel) -> Result<Identity, CallError> {
        let mut last_failure = Arc::clone(&self.last_failure).lock_owned().await;
        if let Some(identity) = self.current() {
            return Ok(identity);
        }

        let password = self.password.as_ref().and_then(Password::read);
        let password = password.ok_or_else(|| CallError::not_sent("etcd.password cannot be read now"))?;
        if let Some(failure) = &*last_failure
            && failure.password == password
            && failure.at.elapsed() < pause_after(failure.in_a_row)
        {
            return Err(failure.error.clone());
        }

        let login = Arc::clone(self);
        let attempt = async move {
            let result = login.authenticate(channel, password.clone()).await;
            let in_a_row = last_failure.take().map_or(1, |failure| failure.in_a_row.saturating_add(1));
            match result.clone() {
                Ok(identity) => *login.identity.lock() = Some(identity),
                Err(error) => {
                    *last_failure = Some(LoginFailure { error, password, at: Instant::now(), in_a_row })
                }
            }
            result
        };
        task::run_on(&Handle::current(), attempt)
            .await
            .map_err(|_| CallError::not_sent("the login was cancelled"))?
    }

    async fn authenticate(&self, channel: Channel, password: String) -> Result<Identity, CallError> {
        let mut client = channel::client(channel, None).await?.auth_client();
        let request = client.authenticate(self.user.clone().unwrap_or_default(), password);

        match timeout(LOGIN_TIMEOUT, request).await.map_err(|_| CallError::timed_out("login"))? {
            Ok(response) => HeaderValue::from_str(response.token())
                .map(Identity::Token)
                .map_err(|_| CallError::not_sent("the auth token is malformed")),
            Err(error) if self.is_optional && error.to_string().contains(AUTH_DISABLED) => {
                Ok(Identity::Anonymous)
            }
            Err(error) => Err(CallError::of(error, true)),
        }
    }

    /// After a timeout, forgets the token if etcd responds only to calls without it. A token names an index
    /// of the raft log, and an etcd that was restored from a snapshot does not refuse it, but waits for that
    /// index.
    pub fn check_token(self: &Arc<Self>, channel: Channel, identity: Identity, time: &ResponseTime) {
        let Some(token) = identity.token() else { return };
        let login = Arc::clone(self);
        let time = time.clone();

        task::spawn(async move {
            let without_token = async {
                channel::responds(channel.clone(), None).await?;
                sleep(time.timeout() / 2).await;
                channel::responds(channel.clone(), None).await
            };
            tokio::select! {
                biased;
                _ = timeout(time.longest_timeout(), channel::responds(channel.clone(), Some(token))) => {}
                Ok(()) = without_token => login.forget(&identity),
            }
        });
    }
}

/// The first failure has no pause, so that its call can try the next member.
fn pause_after(failures: u32) -> Duration {
    BACKOFF.after(failures.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_with_each_failed_login_up_to_its_limit() {
        let pauses = [1, 2, 3, 4, 6, u32::MAX].map(|failures| pause_after(failures).as_millis());
        assert_eq!(pauses, [0, 500, 1_000, 2_000, 8_000, 8_000]);
    }
}
