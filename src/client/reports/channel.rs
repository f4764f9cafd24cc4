//! How a report is requested and read: its name with its argument, and the reasons why it can be missing.

use std::marker::PhantomData;

use ketcd_base::types::{BrokerId, TopicId, TopicPartition};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{HolesQuestion, LinkProbe};
use crate::requests::AdminError;
use crate::requests::configs::{ConfigValue, Resource, describe_one};
use crate::{BrokerConn, ClientError};

/// A question that a broker answers: the name of an entry of DescribeConfigs, bound to the type `T` of its
/// value and to the type `A` of its argument.
#[derive(Debug)]
pub struct Report<T, A = ()> {
    /// The name of the entry. If the report has an argument, the name ends with a dot, and the argument
    /// follows it.
    pub name: &'static str,
    types: PhantomData<fn(A) -> T>,
}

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

impl<T, A: Argument> Report<T, A> {
    pub(super) const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }

    /// Returns the same report for a reader that has its own type for the value.
    pub const fn read_as<U>(&self) -> Report<U, A> {
        Report::new(self.name)
    }

    /// Returns the key that requests this report for `argument`.
    pub fn key(&self, argument: &A) -> String {
        format!("{}{}", self.name, argument.to_text())
    }

    /// Returns the argument of a key that [`Self::key`] has made, or `None` if it cannot be read.
    pub fn argument_in(&self, key: &str) -> Option<A> {
        A::from_text(key.strip_prefix(self.name)?)
    }
}

impl<T: Serialize, A> Report<T, A> {
    /// Returns the value of the entry.
    pub fn encode(&self, value: &T) -> String {
        // Only a map whose keys are neither strings nor numbers has no JSON, and no report has one.
        serde_json::to_string(value).unwrap_or_default()
    }
}

impl<T: DeserializeOwned, A> Report<T, A> {
    /// Reads the value of the entry.
    pub fn decode(&self, json: &str) -> Result<T, ReportError> {
        serde_json::from_str(json).map_err(|error| ReportError::Unreadable(self.name, error))
    }

    /// Reads this report from the response to a request for only this report.
    pub fn read_from(&self, entries: &[ConfigValue]) -> Result<T, ReportError> {
        let entry = entries.iter().find(|entry| entry.key.starts_with(self.name));
        self.decode(entry.and_then(|entry| entry.value.as_ref()).ok_or(ReportError::NotSupported(self.name))?)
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

/// The argument of a report, which travels as text at the end of the entry's name.
pub trait Argument: Sized + Sync {
    fn to_text(&self) -> String;
    fn from_text(text: &str) -> Option<Self>;
}

impl Argument for () {
    fn to_text(&self) -> String {
        String::new()
    }

    fn from_text(text: &str) -> Option<Self> {
        text.is_empty().then_some(())
    }
}

impl Argument for TopicPartition {
    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: &str) -> Option<Self> {
        Self::from_directory_name(text)
    }
}

/// An argument whose text is its JSON.
pub trait JsonArgument: Serialize + DeserializeOwned + Sync {}

impl JsonArgument for usize {}
impl JsonArgument for BrokerId {}
impl JsonArgument for LinkProbe {}
impl JsonArgument for HolesQuestion {}
impl JsonArgument for Vec<(TopicId, i32)> {}

impl<A: JsonArgument> Argument for A {
    fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    fn from_text(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use ketcd_config::ConfigSource;

    use super::*;
    use crate::reports::{DRAIN_PREVIEW, HOLES, LOGS, PROMOTED, REMOVALS, STRAYS, WHY};

    #[track_caller]
    fn assert_key<T, A: Argument + PartialEq + Debug>(report: &Report<T, A>, argument: A, key: &str) {
        assert_eq!(report.key(&argument), key);
        assert_eq!(report.argument_in(key), Some(argument));
    }

    /// Brokers of the previous release send and expect these keys.
    #[test]
    fn keys_keep_their_form() {
        let id = "AAAAAAAAAAAAAAAAAAAABw";
        let topic_id: TopicId = id.parse().unwrap();
        assert_key(&STRAYS, (), "ketcd.strays");
        assert_key(&WHY, 3, "ketcd.why.3");
        assert_key(&DRAIN_PREVIEW, BrokerId(2), "ketcd.drain.plan.2");
        assert_key(&REMOVALS, TopicPartition::from_directory_name("a-1-2").unwrap(), "ketcd.removals.a-1-2");
        assert_key(&LOGS, vec![(topic_id, 4)], &format!(r#"ketcd.logs.[["{id}",4]]"#));

        let question = HolesQuestion { asker: BrokerId(1), topic_id, partition: 0, offsets: 5..9 };
        let json =
            format!(r#"{{"asker":1,"offsets":{{"end":9,"start":5}},"partition":0,"topic_id":"{id}"}}"#);
        assert_key(&HOLES, question, &format!("ketcd.holes.{json}"));
    }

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
