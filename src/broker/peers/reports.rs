//! Reads the [reports](ketcd_client::reports) of other brokers.
//!
//! Deletions and elections rely on these reports. So a refusal, a missing report and an unreadable one are
//! errors, and never count as an empty report.

use futures_util::future::join_all;
use ketcd_base::types::BrokerId;
use ketcd_client::reports::{Argument, Report};
use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::reports::ReportError;
use ketcd_client::{BrokerConn, ClientError};
use serde::de::DeserializeOwned;

use super::{BrokerRequest, Peers};

/// Why another broker has not given a report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoReport {
    #[error("broker {0} is not registered")]
    NotRegistered(BrokerId),
    #[error("broker {0} does not respond: {1}")]
    NoResponse(BrokerId, ClientError),
    #[error("broker {0} refuses a question of another broker: {1}")]
    Refused(BrokerId, ReportError),
}

impl Peers {
    /// Reads a report of another broker.
    pub(crate) async fn report_of<T: DeserializeOwned + Send, A: Argument>(
        &self,
        broker: BrokerId,
        report: &Report<T, A>,
        argument: &A,
    ) -> Result<T, NoReport> {
        match self.ask_broker(broker, &ReadReport { broker, report, argument }).await {
            Ok(answer) => answer.map_err(|error| NoReport::Refused(broker, error)),
            Err(Some(error)) => Err(NoReport::NoResponse(broker, error)),
            Err(None) => Err(NoReport::NotRegistered(broker)),
        }
    }

    /// Reads a report of every other registered broker. It leaves out a broker whose session ends meanwhile.
    pub(crate) async fn reports_of_others<T: DeserializeOwned + Send>(
        &self,
        report: &Report<T>,
    ) -> Vec<(BrokerId, Result<T, NoReport>)> {
        let read = |id| async move { (id, self.report_of(id, report, &()).await) };
        let mut reports = join_all(self.others().into_iter().map(read)).await;
        reports.retain(|(_, report)| !matches!(report, Err(NoReport::NotRegistered(_))));
        reports
    }
}

/// The request for a report about the broker that gets it.
struct ReadReport<'a, T, A> {
    broker: BrokerId,
    report: &'a Report<T, A>,
    argument: &'a A,
}

impl<T: DeserializeOwned + Send, A: Argument> BrokerRequest for ReadReport<'_, T, A> {
    type Response = Result<T, ReportError>;

    async fn send(&self, peer: &mut BrokerConn) -> Result<Self::Response, ClientError> {
        let subject = Resource::Broker(self.broker.get());
        ReportError::unless_unanswered(peer.report(&subject, self.report, self.argument).await)
    }
}
