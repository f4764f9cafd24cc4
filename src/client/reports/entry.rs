//! The form of a report on the wire: the name of its entry with its argument, and its value.

use std::marker::PhantomData;

use ketcd_base::types::{BrokerId, TopicId, TopicPartition};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{ClientFilter, HistoryFilter, HolesQuestion, LinkProbe};

/// A question that a broker answers: the name of an entry of DescribeConfigs, bound to the type `T` of its
/// value and to the type `A` of its argument.
#[derive(Debug)]
pub struct Report<T, A = ()> {
    /// The name of the entry. If the report has an argument, the name ends with a dot, and the argument
    /// follows it.
    pub name: &'static str,
    types: PhantomData<fn(A) -> T>,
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
    pub fn decode(&self, json: &str) -> serde_json::Result<T> {
        serde_json::from_str(json)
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
impl JsonArgument for ClientFilter {}
impl JsonArgument for HistoryFilter {}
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

    use super::*;
    use crate::reports::{DRAIN_PREVIEW, HOLES, LOGS, REMOVALS, STRAYS, WHY};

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
}
