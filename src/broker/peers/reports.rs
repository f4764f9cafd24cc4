//! Reads the [reports](ketcd_client::reports) of other brokers.
//!
//! Deletions and elections rely on these reports. So a refusal, a missing report and an unreadable one are
//! errors, and never count as an empty report.

use futures_util::future::join_all;
use ketcd_base::types::BrokerId;
use ketcd_client::admin::AdminError;
use ketcd_client::reports::Report;
use ketcd_client::{BrokerConn, ClientError};
use serde::de::DeserializeOwned;

use super::{BrokerRequest, Peers};

/// Why a broker has not given a report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReportError {
    #[error("broker {0} is not registered")]
    NotRegistered(BrokerId),
    #[error("broker {0} does not respond: {1}")]
    NoResponse(BrokerId, ClientError),
    #[error("broker {0} refuses a question of another broker: {1}")]
    Refused(BrokerId, AdminError),
    #[error("broker {0} does not report {1}")]
    Missing(BrokerId, &'static str),
    #[error("broker {0} returns an unreadable report: {1}")]
    Unreadable(BrokerId, serde_json::Error),
}

impl Peers {
    /// Reads a report of another broker. `name` is the report's name, with its argument if it has one.
    pub(crate) async fn report_of<T: DeserializeOwned>(
        &self,
        broker: BrokerId,
        report: &Report<T>,
        name: &str,
    ) -> Result<T, ReportError> {
        let entry = match self.ask_broker(broker, &ReadEntry { broker, name }).await {
            Ok(entry) => entry.map_err(|refusal| ReportError::Refused(broker, refusal))?,
            Err(Some(error)) => return Err(ReportError::NoResponse(broker, error)),
            Err(None) => return Err(ReportError::NotRegistered(broker)),
        };
        let json = entry.ok_or(ReportError::Missing(broker, report.name))?;
        report.decode(&json).map_err(|error| ReportError::Unreadable(broker, error))
    }

    /// Reads a report of every other registered broker. It leaves out a broker whose session ends meanwhile.
    pub(crate) async fn reports_of_others<T: DeserializeOwned>(
        &self,
        report: &Report<T>,
    ) -> Vec<(BrokerId, Result<T, ReportError>)> {
        let read = |id| async move { (id, self.report_of(id, report, report.name).await) };
        let mut reports = join_all(self.others().into_iter().map(read)).await;
        reports.retain(|(_, report)| !matches!(report, Err(ReportError::NotRegistered(_))));
        reports
    }
}

/// Reads an entry of a broker's configuration.
struct ReadEntry<'a> {
    broker: BrokerId,
    name: &'a str,
}

impl BrokerRequest for ReadEntry<'_> {
    /// A refusal is a response too, after which the connection can be used again.
    type Response = Result<Option<String>, AdminError>;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        match peer.broker_config_entry(self.broker.get(), self.name).await {
            Err(AdminError::BrokerConn(error)) => Err(error),
            response => Ok(response),
        }
    }
}
