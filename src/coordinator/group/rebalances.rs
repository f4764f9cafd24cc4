//! Why a group has rebalanced. A group remembers its last reasons only in memory, so a new coordinator begins
//! without them.

use std::collections::VecDeque;

use ketcd_base::info;
use ketcd_base::types::{Millis, shortened};

/// The number of rebalances that a group remembers.
const KEPT: usize = 10;
/// The most characters of a member's id or a client's reason. Kafka's own clients cut their reasons to the
/// same length (KIP-800).
const TEXT_CHARS_MAX: usize = 255;

/// Why a rebalance begins.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reason<'a> {
    what: &'static str,
    member: Option<&'a str>,
    client: Option<&'a str>,
}

impl<'a> Reason<'a> {
    /// The topics that a group subscribes to were created, extended or deleted.
    pub const TOPICS: Self = Self::of("the subscribed topics have changed");

    /// A reason without a member.
    pub const fn of(what: &'static str) -> Self {
        Self { what, member: None, client: None }
    }

    /// What `member` did, and the reason that its client gave.
    pub const fn by(what: &'static str, member: &'a str, client: Option<&'a str>) -> Self {
        Self { what, member: Some(member), client }
    }

    pub const fn member(&self) -> Option<&'a str> {
        self.member
    }

    /// The same reason, with another name for its member.
    pub const fn naming(self, member: &'a str) -> Self {
        Self { member: Some(member), ..self }
    }

    /// The reason if the subscription of `member` is new, because it joins or has changed it.
    pub const fn of_subscription(member: &'a str, joins: bool) -> Self {
        Self::by(if joins { "a member joins" } else { "a member changes its subscription" }, member, None)
    }
}

/// The client's reason, truncated, or Kafka's default text.
pub(super) fn client_reason(reason: Option<&str>) -> String {
    shortened(reason.unwrap_or("not provided"), TEXT_CHARS_MAX).into_owned()
}

/// Names a member for a [`Reason`] if its id is a random text.
pub(super) fn member_with_client(member: &str, client_id: &str, client_host: &str) -> String {
    format!("{member} ({client_id}@{})", client_host.trim_start_matches('/'))
}

/// The start of one rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    pub at_ms: Millis,
    pub reason: &'static str,
    pub member: Option<Box<str>>,
    pub client_reason: Option<Box<str>>,
}

/// The rebalances of one group since it was loaded.
#[derive(Debug, Default)]
pub struct Rebalances {
    pub count: u64,
    /// The last [`KEPT`] of them, the oldest first.
    pub last: VecDeque<Rebalance>,
}

impl Rebalances {
    /// Logs and remembers that `group` begins a rebalance after its generation or group epoch `generation`.
    pub(super) fn begin(&mut self, group: &str, generation: i32, reason: &Reason<'_>, at_ms: Millis) {
        let Reason { what, member, client } = *reason;
        let cut = |text: &str| Box::<str>::from(shortened(text, TEXT_CHARS_MAX));
        let member = member.map(cut);
        info!(
            %group,
            generation,
            reason = what,
            member = member.as_deref().unwrap_or_default(),
            client_reason = client_reason(client),
            "rebalance started"
        );

        self.count += 1;
        let client_reason = client.filter(|text| !text.is_empty()).map(cut);
        self.push(Rebalance { at_ms, reason: what, member, client_reason });
    }

    /// Puts the rebalances of the group that this one replaces before its own.
    pub(super) fn follow(&mut self, earlier: Self) {
        let own = std::mem::replace(self, earlier);
        self.count += own.count;
        own.last.into_iter().for_each(|rebalance| self.push(rebalance));
    }

    fn push(&mut self, rebalance: Rebalance) {
        if self.last.len() == KEPT {
            self.last.pop_front();
        }
        // Most groups have only one or two rebalances.
        self.last.reserve_exact(1);
        self.last.push_back(rebalance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_remembers_its_last_rebalances_also_across_a_change_of_its_protocol() {
        let (mut earlier, mut later) = (Rebalances::default(), Rebalances::default());
        (0..12).for_each(|at_ms| earlier.begin("g", 1, &Reason::TOPICS, at_ms));
        later.begin("g", 2, &Reason::by("a member joins", &"m".repeat(9_000), Some("")), 12);
        later.follow(earlier);

        assert_eq!(later.count, 13);
        assert!(later.last.iter().map(|it| it.at_ms).eq(3..=12));
        let last = later.last.back().unwrap();
        assert!(last.member.as_ref().unwrap().len() < 300 && last.client_reason.is_none());
    }
}
