//! Reads `create.topics`, which has the format of `KAFKA_CREATE_TOPICS` in the image `wurstmeister/kafka`.

use ketcd_base::types::TopicName;

use super::merge::Settings;
use super::problem::Problem;
use super::sources::origin::Origin;

const KEY: &str = "create.topics";
const POLICIES: [&str; 2] = ["compact", "delete"];

/// A field that is `None` gets the broker's default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: TopicName,
    pub partitions: Option<i32>,
    pub replicas: Option<i32>,
    pub cleanup_policy: Option<String>,
}

pub(super) fn read(settings: &Settings, problems: &mut Vec<Problem>) -> Vec<InitialTopic> {
    let origin = settings.origin(KEY);
    // This is only a warning, because Kafka's images start with any value of this variable.
    let is_of_kafka = matches!(&origin, Origin::Env { name } if name.starts_with("KAFKA_"));
    InitialTopic::parse_list(&settings.text(KEY).unwrap_or_default()).unwrap_or_else(|why| {
        let problem = Problem::error_if(!is_of_kafka, format!("{KEY} {why}"))
            .about(KEY)
            .at(&origin)
            .detail("none of its topics is created");
        problems.push(problem.help(format!("{KEY}=orders:6:1,state:1:1:compact")));
        Vec::new()
    })
}

impl InitialTopic {
    /// The error continues a sentence that begins with the name of the list.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, String> {
        let mut topics: Vec<Self> = Vec::new();
        // No topic name contains these characters, so the image's variable for the separator is not needed.
        for entry in text
            .split(|letter: char| ",;|".contains(letter) || letter.is_whitespace())
            .filter(|entry| !entry.is_empty())
        {
            match topics.last_mut().and_then(|topic| topic.cleanup_policy.as_mut()) {
                Some(policy) if POLICIES.contains(&entry) => *policy = format!("{policy},{entry}"),
                _ => topics.push(topic(entry).map_err(|why| format!("has {entry:?}: {why}"))?),
            }
        }
        Ok(topics)
    }
}

fn topic(entry: &str) -> Result<InitialTopic, String> {
    let mut fields = entry.splitn(4, ':').map(|field| Some(field).filter(|field| !field.is_empty()));
    let mut next = || fields.next().flatten();
    let number = |field: &str| {
        field.parse().ok().filter(|number| *number > 0).ok_or(format!("{field:?} is not a number from 1 on"))
    };
    let policy = |field: &str| {
        POLICIES
            .contains(&field)
            .then(|| field.to_owned())
            .ok_or(format!("{field:?} is neither compact nor delete"))
    };
    Ok(InitialTopic {
        name: TopicName::new(next().unwrap_or_default()).map_err(|error| error.to_string())?,
        partitions: next().map(number).transpose()?,
        replicas: next().map(number).transpose()?,
        cleanup_policy: next().map(policy).transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_after_the_name_are_optional_and_a_policy_may_have_two_words() {
        let topics = InitialTopic::parse_list("orders:6:1, state:1::compact,delete\nplain;").unwrap();
        let fields: Vec<_> = topics
            .iter()
            .map(|it| (it.name.as_str(), it.partitions, it.replicas, it.cleanup_policy.as_deref()))
            .collect();
        assert_eq!(
            fields,
            [
                ("orders", Some(6), Some(1), None),
                ("state", Some(1), None, Some("compact,delete")),
                ("plain", None, None, None)
            ]
        );
    }

    #[test]
    fn wrong_entry_is_named() {
        for wrong in ["a:six", "a:0", "a:1:1:shrink", "a/b", ":1", "a:1:1:compact:x"] {
            assert!(
                InitialTopic::parse_list(&format!("good,{wrong}")).unwrap_err().contains(wrong),
                "{wrong}"
            );
        }
    }
}
