//! Asks a broker for one of ketcd's [reports](crate::reports).

use serde::de::DeserializeOwned;

use super::AdminError;
use super::configs::{ConfigValue, Resource, describe_one};
use crate::reports::{Argument, Report};
use crate::{BrokerConn, ClientError};

/// Why a broker has not given a report. None of these means that the report is empty.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// The broker has not responded, or has refused the request.
    #[error(transparent)]
    Failed(#[from] AdminError),
    /// The broker does not know the report, for example because it is Apache Kafka.
    #[error("the broker does not report {0}")]
    NotSupported(&'static str),
    #[error("the report {0} has an unknown format: {1}")]
    Unreadable(&'static str, serde_json::Error),
}

impl<T: DeserializeOwned, A> Report<T, A> {
    /// Reads this report from the response to a request for only this report.
    pub fn read_from(&self, entries: &[ConfigValue]) -> Result<T, ReportError> {
        let entry = entries.iter().find(|entry| entry.key.starts_with(self.name));
        let json =
            entry.and_then(|entry| entry.value.as_ref()).ok_or(ReportError::NotSupported(self.name))?;
        self.decode(json).map_err(|error| ReportError::Unreadable(self.name, error))
    }
}

impl BrokerConn {
    /// Asks this broker for a report about `subject`, which is this broker itself or a topic.
    pub async fn report<T: DeserializeOwned, A: Argument>(
        &mut self,
        subject: &Resource,
        report: &Report<T, A>,
        argument: &A,
    ) -> Result<T, ReportError> {
        report.read_from(&describe_one(self, subject, Some(&[&report.key(argument)])).await?)
    }
}

impl ReportError {
    /// Separates a request without a response from all other outcomes, after which the connection can be used
    /// again.
    pub fn unless_unanswered<T>(outcome: Result<T, Self>) -> Result<Result<T, Self>, ClientError> {
        match outcome {
            Err(Self::Failed(AdminError::BrokerConn(error))) => Err(error),
            answered => Ok(answered),
        }
    }

    /// Turns a report that the broker does not know into `None`, for commands that work with Apache Kafka.
    pub fn if_supported<T>(outcome: Result<T, Self>) -> Result<Option<T>, Self> {
        match outcome {
            Err(Self::NotSupported(_)) => Ok(None),
            outcome => outcome.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use ketcd_config::ConfigSource;

    use super::*;
    use crate::reports::PROMOTED;

    #[test]
    fn missing_and_unreadable_reports_are_errors() {
        let entry = |value: &str| ConfigValue {
            key: PROMOTED.name.to_owned(),
            value: Some(value.to_owned()),
            source: ConfigSource::Default,
            read_only: true,
            is_hidden: false,
        };
        assert!(matches!(PROMOTED.read_from(&[entry("true")]), Ok(true)));
        assert!(matches!(PROMOTED.read_from(&[entry("[]")]), Err(ReportError::Unreadable(..))));
        assert!(matches!(PROMOTED.read_from(&[]), Err(ReportError::NotSupported(_))));
    }
}
