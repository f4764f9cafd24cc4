//! Decides how one topic breaks the limits of a prefix, and whether a change makes that worse. It does no
//! I/O.

use std::collections::BTreeMap;
use std::fmt;

use ketcd_base::types::{Millis, words};
use ketcd_config::limits::{Limit, Limits};

/// The retention of a topic that never deletes records by their age.
pub const FOR_EVER: Millis = Millis::MAX;

/// The settings with which a topic could get past a limit, so that it must not raise them above the cluster's
/// values. The files of deleted segments do not count as bytes, and a segment ages only from its largest
/// timestamp on.
const CAPPED: [(Limit, &str); 3] = [
    (Limit::Bytes, "file.delete.delay.ms"),
    (Limit::Retention, "message.timestamp.after.max.ms"),
    (Limit::Retention, "segment.ms"),
];

/// What limits restrict in a single topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicFacts {
    /// The fewest replicas that one of its partitions has.
    pub replicas: usize,
    /// Its `retention.ms`, also if that is inherited. -1 is [`FOR_EVER`] here.
    pub retention_ms: Millis,
    /// Whether its `cleanup.policy` has `delete`, without which `retention.ms` does not apply.
    pub deletes: bool,
    /// Its settings that differ from the cluster's, each with its own value and the cluster's.
    pub overrides: BTreeMap<String, (String, String)>,
}

impl TopicFacts {
    /// How long the topic keeps a record.
    pub const fn kept_ms(&self) -> Millis {
        if self.deletes { self.retention_ms } else { FOR_EVER }
    }

    /// Returns the topic's value of a setting and the cluster's, if the topic's is higher.
    fn raised_ms(&self, key: &str) -> Option<(Millis, Millis)> {
        let (own, of_cluster) = self.overrides.get(key)?;
        own.parse().ok().zip(of_cluster.parse().ok()).filter(|(own, of_cluster)| own > of_cluster)
    }

    /// Lists the limits that the topic breaks.
    pub fn breaches(&self, limits: &Limits) -> Vec<Breach> {
        let least = limits.replicas.filter(|least| self.replicas < *least);
        let replicas = least.map(|least| Breach::Replicas { has: self.replicas, least });

        let most_ms = limits.retention_ms.filter(|most_ms| self.kept_ms() > *most_ms);
        let retention = most_ms.map(|most_ms| Breach::Retention {
            kept_ms: self.kept_ms(),
            most_ms,
            lacks_deletion: !self.deletes,
            is_too_long: self.retention_ms > most_ms,
        });

        let locked = limits.locked.iter().filter_map(|key| {
            let (own, of_cluster) = self.overrides.get(key)?.clone();
            Some(Breach::Locked { key: key.clone(), own, of_cluster })
        });

        let raised = CAPPED.into_iter().filter(|(limit, _)| limits.has(*limit)).filter_map(|(limit, key)| {
            self.raised_ms(key).map(|(own_ms, most_ms)| Breach::Raised { limit, key, own_ms, most_ms })
        });
        replicas.into_iter().chain(retention).chain(locked).chain(raised).collect()
    }

    /// Lists the breaches that are new or worse than those of the topic `before`, which is `None` for a new
    /// topic.
    pub fn worse_breaches(&self, before: Option<&Self>, limits: &Limits) -> Vec<Breach> {
        let is_worse = |breach: &Breach, before: &Self| match breach {
            Breach::Replicas { has, .. } => *has < before.replicas,
            Breach::Retention { kept_ms, .. } => *kept_ms > before.kept_ms(),
            Breach::Raised { key, own_ms, .. } => before.raised_ms(key).is_none_or(|(was, _)| *own_ms > was),
            Breach::Locked { key, own, .. } => before.overrides.get(key).is_none_or(|(was, _)| was != own),
        };
        let mut breaches = self.breaches(limits);
        breaches.retain(|breach| before.is_none_or(|before| is_worse(breach, before)));
        breaches
    }
}

/// One way in which a topic breaks a limit. Its text names the limit, and the value that would keep it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Breach {
    Replicas { has: usize, least: usize },
    Retention { kept_ms: Millis, most_ms: Millis, lacks_deletion: bool, is_too_long: bool },
    Raised { limit: Limit, key: &'static str, own_ms: Millis, most_ms: Millis },
    Locked { key: String, own: String, of_cluster: String },
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replicas { has, least } => {
                let has = words::count(*has, "replica");
                write!(f, "replicas={least} with {has}: give it a replication factor of {least}")
            }
            Self::Retention { kept_ms, most_ms, lacks_deletion, is_too_long } => {
                let time = |ms: &Millis| Limit::Retention.shown(&ms.to_string());
                let kept = if *kept_ms == FOR_EVER { "ever".to_owned() } else { time(kept_ms) };
                let settings = [
                    lacks_deletion.then(|| "add delete to cleanup.policy".to_owned()),
                    is_too_long.then(|| format!("set retention.ms={most_ms} or less")),
                ];
                let repair = settings.into_iter().flatten().collect::<Vec<_>>().join(", and ");
                write!(f, "retention={} by keeping records for {kept}: {repair}", time(most_ms))
            }
            Self::Raised { limit, key, own_ms, most_ms } => {
                write!(f, "{} with {key}={own_ms}: set {key}={most_ms} or less", limit.name())
            }
            Self::Locked { key, own, of_cluster } => {
                write!(f, "locked={key} with the value {own}: leave it out, or set {key}={of_cluster}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: Millis = 86_400_000;

    fn limits() -> Limits {
        let locked = vec!["segment.ms".to_owned()];
        Limits { replicas: Some(3), retention_ms: Some(7 * DAY_MS), locked, ..Limits::default() }
    }

    fn topic(replicas: usize, retention_ms: Millis, segment_ms: Option<&str>) -> TopicFacts {
        let own = segment_ms.map(|own| ("segment.ms".to_owned(), (own.to_owned(), "5".to_owned())));
        TopicFacts { replicas, retention_ms, deletes: true, overrides: own.into_iter().collect() }
    }

    fn texts(breaches: &[Breach]) -> Vec<String> {
        breaches.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_breach_names_its_limit_and_the_value_to_set() {
        assert_eq!(topic(3, 7 * DAY_MS, None).breaches(&limits()), []);
        assert_eq!(
            texts(&topic(1, 8 * DAY_MS, Some("4")).breaches(&limits())),
            [
                "replicas=3 with 1 replica: give it a replication factor of 3",
                "retention=7days by keeping records for 8days: set retention.ms=604800000 or less",
                "locked=segment.ms with the value 4: leave it out, or set segment.ms=5",
            ]
        );
    }

    #[test]
    fn topic_that_is_only_compacted_keeps_its_records_for_ever() {
        let compacted = TopicFacts { deletes: false, ..topic(3, DAY_MS, None) };
        assert_eq!(
            texts(&compacted.breaches(&limits())),
            ["retention=7days by keeping records for ever: add delete to cleanup.policy"]
        );
    }

    #[test]
    fn setting_that_gets_past_a_limit_may_not_be_raised() {
        let limits = Limits { locked: Vec::new(), ..limits() };
        let with = |segment_ms| topic(3, DAY_MS, Some(segment_ms));
        assert_eq!(
            texts(&with("9").breaches(&limits)),
            ["retention with segment.ms=9: set segment.ms=5 or less"]
        );
        assert_eq!(with("9").breaches(&Limits { bytes: Some(1), ..Limits::default() }), []);
        let worse = |after| with(after).worse_breaches(Some(&with("9")), &limits).len();
        assert_eq!(["4", "8", "10"].map(worse), [0, 0, 1]);
    }

    #[test]
    fn change_is_allowed_unless_it_makes_a_breach_worse() {
        let before = topic(2, 30 * DAY_MS, Some("4"));
        for (after, worse) in [
            (before.clone(), 0),
            (topic(2, 20 * DAY_MS, None), 0),
            (topic(1, 30 * DAY_MS, Some("4")), 1),
            (topic(2, FOR_EVER, Some("4")), 1),
            (topic(3, DAY_MS, Some("3")), 1),
        ] {
            assert_eq!(after.worse_breaches(Some(&before), &limits()).len(), worse, "{after:?}");
        }
    }
}
