//! An admin client: Kafka's requests for topics, configurations, users, ACLs and quotas, with plain types.
//! They work with any Kafka broker. The commands send them over a connection, the controller to its own
//! handlers.

pub mod acls;
pub mod configs;
pub mod mirrors;
pub mod quotas;
pub mod replicas;
pub mod reports;
pub mod topics;
pub mod users;

use std::fmt::Display;

use ketcd_config::alter;
use ketcd_protocol::error::ErrorCode;

use crate::messages::TopicName;
use crate::{BrokerConn, ClientError, StrBytes};

impl BrokerConn {
    /// Fails with `what` if a response has an error code.
    pub fn check(&self, what: impl Display, code: i16, message: &Option<StrBytes>) -> Result<(), AdminError> {
        if code == ErrorCode::None.code() {
            return Ok(());
        }
        let message = message.as_ref().map(ToString::to_string).filter(|message| !message.is_empty());
        Err(AdminError::Refused { what: what.to_string(), code, message, by: self.address().to_owned() })
    }

    /// The same for the code and the message of one element of a request, which the response may lack.
    pub fn check_element(
        &self,
        what: impl Display,
        result: Option<(i16, &Option<StrBytes>)>,
    ) -> Result<(), AdminError> {
        let (code, message) = result.unwrap_or((ErrorCode::UnknownServerError.code(), &None));
        self.check(what, code, message)
    }
}

/// The result of each element of a request, in the order of the request.
pub type Results = Vec<Result<(), AdminError>>;

/// Why an admin request has failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// There was no response.
    #[error(transparent)]
    BrokerConn(#[from] ClientError),
    /// The broker `by` has answered with an error code.
    #[error("{what}: {}", reason(*code, message.as_deref()))]
    Refused { what: String, code: i16, message: Option<String>, by: String },
}

impl AdminError {
    /// Whether the broker has answered with this error.
    pub fn is(&self, error: ErrorCode) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == error.code())
    }
}

/// An error code in words. The broker's message takes precedence over Kafka's default message.
pub fn reason(code: i16, message: Option<&str>) -> String {
    let Some(error) = ErrorCode::from_code(code) else {
        return format!("error {code}, which Kafka 4.3 does not know");
    };
    let detail = message.filter(|text| !text.is_empty()).unwrap_or_else(|| error.message());
    match alter::advice(detail) {
        Some(advice) => format!("{} ({detail}; {advice})", error.name()),
        None => format!("{} ({detail})", error.name()),
    }
}

/// A topic name as a protocol type.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A string as a protocol type.
pub fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}
