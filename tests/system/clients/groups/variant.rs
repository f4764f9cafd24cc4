//! The combinations of client, protocol and assignor with which real clients join a group.

use std::panic::{AssertUnwindSafe, catch_unwind};

use harness::skip;
use serde_json::{Value, json};

use crate::clients::family::Family::{self, Aiokafka, ConfluentKafka, FranzGo, Java, KafkaPython, Kafkajs};
use crate::clients::fixture::LONG_SESSION_MS;

/// A client with one of its protocols and assignors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Variant {
    pub family: Family,
    /// The consumer protocol (KIP-848) instead of the classic one.
    pub modern: bool,
    /// `None` is the client's default.
    pub strategy: Option<&'static str>,
}

const fn classic(family: Family, strategy: Option<&'static str>) -> Variant {
    Variant { family, modern: false, strategy }
}

const fn modern(family: Family, strategy: Option<&'static str>) -> Variant {
    Variant { family, modern: true, strategy }
}

/// All tested variants.
pub const ALL: [Variant; 13] = [
    classic(ConfluentKafka, None),
    classic(ConfluentKafka, Some("cooperative-sticky")),
    modern(ConfluentKafka, None),
    classic(KafkaPython, None),
    classic(KafkaPython, Some("cooperative-sticky")),
    classic(Aiokafka, None),
    classic(Kafkajs, None),
    classic(Java, Some("range")),
    classic(Java, Some("cooperative-sticky")),
    modern(Java, None),
    modern(Java, Some("range")),
    classic(FranzGo, None),
    modern(FranzGo, None),
];

impl Variant {
    /// A unique name, for messages and for names of topics and groups.
    pub fn name(self) -> String {
        let protocol = if self.modern { "consumer" } else { "classic" };
        let strategy = self.strategy.map(|strategy| format!("-{strategy}")).unwrap_or_default();
        format!("{}-{protocol}{strategy}", self.family.name())
    }

    /// A name for a topic or group of this variant's test, also unique on a broker that an earlier test run
    /// used.
    pub fn own(self, what: &str) -> String {
        format!("{what}-{}-{}", self.name(), std::process::id())
    }

    /// Whether members keep consuming the partitions that they keep in a rebalance. franz-go is cooperative
    /// by default.
    pub fn cooperative(self) -> bool {
        self.modern || self.strategy == Some("cooperative-sticky") || self.family == FranzGo
    }

    /// Whether the client supports `group.instance.id`. When a static member of franz-go leaves with the
    /// consumer protocol, its request lacks the id and Kafka refuses it, as if the member had died.
    pub fn has_static_members(self) -> bool {
        self.family != Kafkajs && !(self.family == FranzGo && self.modern)
    }

    /// Whether a member commits the records it returned before it gives up partitions. kafkajs commits after
    /// a batch, so a rebalance during a batch makes the next member read it again.
    pub fn commits_before_it_gives_away(self) -> bool {
        self.family != Kafkajs
    }

    /// Whether a member with auto commit gives up partitions without committing the records that it returned
    /// during that rebalance. Java's classic cooperative consumer commits before it joins, keeps consuming,
    /// and then revokes without another commit, so the next owner repeats those records, with Apache Kafka
    /// too. The other classic clients either return no records during a rebalance or commit when they revoke,
    /// as all clients of the consumer protocol do.
    pub fn repeats_records_that_arrive_in_a_rebalance(self) -> bool {
        self.family == Java && !self.modern && self.cooperative()
    }

    /// The configuration of a member that has a long session, commits as the client does by default, and
    /// reads from the beginning.
    pub fn joining(self, group: &str, topic: &str) -> Value {
        let protocol = if self.modern { "consumer" } else { "classic" };
        json!({
            "do": "join", "group": group, "topics": [topic], "protocol": protocol, "strategy": self.strategy,
            "instance": null, "reset": "earliest", "session_ms": LONG_SESSION_MS, "commit": "auto",
        })
    }
}

/// Runs `case` concurrently for each variant that `applies` accepts; panics with the names of those that
/// failed.
pub fn for_each_variant(applies: impl Fn(Variant) -> bool, case: impl Fn(Variant) + Sync) {
    let only = std::env::var("KETCD_TEST_FLAVOUR").unwrap_or_default();
    let mut variants = Vec::new();
    for variant in ALL.into_iter().filter(|variant| applies(*variant) && variant.name().contains(&only)) {
        match variant.family.missing() {
            Some(why) => skip(&format!("{}: {why}", variant.name())),
            None => variants.push(variant),
        }
    }
    together(&variants, case);
}

/// Runs `case` concurrently for all `variants`; panics with the names of those that failed.
pub fn together(variants: &[Variant], case: impl Fn(Variant) + Sync) {
    let failed: Vec<String> = std::thread::scope(|scope| {
        let case = &case;
        let running: Vec<_> = variants
            .iter()
            .copied()
            .map(|variant| (variant, scope.spawn(move || catch_unwind(AssertUnwindSafe(|| case(variant))))))
            .collect();
        let failed =
            |(variant, thread): (Variant, std::thread::ScopedJoinHandle<'_, std::thread::Result<()>>)| {
                let error = thread.join().expect("panics are caught").err()?;
                let text = error.downcast_ref::<String>().cloned();
                let text = text.or_else(|| error.downcast_ref::<&str>().map(ToString::to_string));
                Some(format!("--- {}: {}", variant.name(), text.unwrap_or_default()))
            };
        running.into_iter().filter_map(failed).collect()
    });
    assert!(failed.is_empty(), "{} failed:\n{}", failed.len(), failed.join("\n"));
}

/// How often a test repeats its steps: `once`, or ten times as often with `make groups-long`.
pub fn long(once: u64) -> u64 {
    if std::env::var_os("KETCD_TEST_LONG").is_some() { once * 10 } else { once }
}
