//! Finds the records that a topic's retention would delete as soon as they are written.

use std::collections::BTreeMap;

use ketcd_base::types::Millis;
use ketcd_operations::prelude::*;
use ketcd_operations::topic::deleted::time;

/// A record that is younger than this gets no warning if the retention is unknown.
const UNDOUBTED_AGE_MS: Millis = 3_600_000;

/// How old the timestamp of a new record may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retention {
    /// The topic deletes no record by its timestamp, or replaces that timestamp.
    Unlimited,
    LimitedMs(Millis),
    /// The topic is in Apache Kafka, and the user may not read its settings.
    Unknown,
}

impl Retention {
    pub fn of(settings: &BTreeMap<String, String>) -> Self {
        let value = |key: &str| settings.get(key).map(String::as_str);
        let (Some(policy), Some(Ok(ms))) = (value("cleanup.policy"), value("retention.ms").map(str::parse))
        else {
            return Self::Unknown;
        };
        let keeps_timestamps = value("message.timestamp.type") != Some("LogAppendTime");
        if keeps_timestamps && policy.contains("delete") && ms >= 0 {
            Self::LimitedMs(ms)
        } else {
            Self::Unlimited
        }
    }

    /// Fails if `topic` would delete a record with this timestamp at once.
    pub fn check(self, topic: &str, timestamp: Millis, now_ms: Millis) -> Outcome {
        match self {
            Self::LimitedMs(ms) if now_ms.saturating_sub(timestamp) > ms => {
                let kept = words::seconds(ms.unsigned_abs() / 1000);
                let cause = format!(
                    "the record is from {}, and the retention of topic {topic:?} is {kept}, so it would \
                     be deleted at once",
                    time(timestamp)
                );
                Err(Error::failure(cause)
                    .help("give the records the present time: --new-timestamps")
                    .help(format!("or keep them longer: ketcd topic alter {topic} -c retention.ms=TIME")))
            }
            _ => Ok(()),
        }
    }

    /// Whether a record with this timestamp may be deleted at once, although [`Retention::check`] lets it
    /// pass.
    pub fn is_in_doubt(self, timestamp: Millis, now_ms: Millis) -> bool {
        self == Self::Unknown && now_ms.saturating_sub(timestamp) > UNDOUBTED_AGE_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(policy: &str, ms: &str, timestamps: &str) -> Retention {
        let settings =
            [("cleanup.policy", policy), ("retention.ms", ms), ("message.timestamp.type", timestamps)];
        Retention::of(&settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
    }

    #[test]
    fn only_a_topic_that_deletes_by_the_producers_timestamps_refuses_old_records() {
        let refuses = |retention: Retention, timestamp| retention.check("t", timestamp, 5_000).is_err();
        assert!(refuses(of("compact,delete", "1000", "CreateTime"), 3_999));
        assert!(!refuses(of("delete", "1000", "CreateTime"), 4_000));
        for keeps in [
            of("compact", "1000", "CreateTime"),
            of("delete", "-1", "CreateTime"),
            of("delete", "1000", "LogAppendTime"),
        ] {
            assert_eq!(keeps, Retention::Unlimited);
        }
        assert!(Retention::of(&BTreeMap::new()).is_in_doubt(0, 2 * UNDOUBTED_AGE_MS));
    }
}
