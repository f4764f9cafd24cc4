//! Which members subscribe to which topics. Members with equal subscriptions form one class, and topics with
//! the same classes form one kind. A list of members per topic could have 10,000 x 10,000 entries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ketcd_base::types::TopicId;

use super::MemberSpec;
use super::layout::MemberIndex;

/// The subscriptions of a group.
pub struct Subscriptions {
    /// The members of each class, by their position in the input.
    classes: Vec<Vec<MemberIndex>>,
    /// Topics by the classes that subscribe to them.
    kinds: BTreeMap<Vec<usize>, Vec<TopicId>>,
    topics: BTreeSet<TopicId>,
}

impl Subscriptions {
    /// Numbers `members` in iteration order.
    ///
    /// # Cost
    /// O(members + size of all different subscriptions), logarithms aside.
    pub fn new<'a, 'b: 'a>(members: impl Iterator<Item = &'a MemberSpec<'b>>) -> Self {
        let mut classes: Vec<Vec<MemberIndex>> = Vec::new();
        let mut subscriptions: BTreeMap<&BTreeSet<TopicId>, usize> = BTreeMap::new();
        let mut shared: BTreeMap<*const BTreeSet<TopicId>, usize> = BTreeMap::new();
        for (index, member) in members.enumerate() {
            let next = classes.len();
            let class = *shared
                .entry(Arc::as_ptr(&member.subscribed))
                .or_insert_with(|| *subscriptions.entry(&member.subscribed).or_insert(next));
            match classes.get_mut(class) {
                Some(members) => members.push(index),
                None => classes.push(vec![index]),
            }
        }
        let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (topics, class) in subscriptions {
            for topic in topics {
                by_topic.entry(*topic).or_default().push(class);
            }
        }
        let topics = by_topic.keys().copied().collect();
        let mut kinds: BTreeMap<Vec<usize>, Vec<TopicId>> = BTreeMap::new();
        for (topic, classes) in by_topic {
            kinds.entry(classes).or_default().push(topic);
        }
        Self { classes, kinds, topics }
    }

    /// Whether any member subscribes to `topic`.
    pub fn reads(&self, topic: TopicId) -> bool {
        self.topics.contains(&topic)
    }

    /// Whether all members subscribe to the same topics.
    pub const fn is_homogeneous(&self) -> bool {
        self.classes.len() == 1
    }

    /// The kinds of topics: the subscribers (ascending, allocated per call) and the topics of each. Kinds
    /// with few subscribers come first.
    pub fn kinds(&self) -> impl Iterator<Item = (Vec<MemberIndex>, &[TopicId])> {
        let of = |class: &usize| self.classes.get(*class).map(Vec::as_slice).unwrap_or_default();
        let size = move |classes: &[usize]| classes.iter().map(|class| of(class).len()).sum::<usize>();
        let mut order: Vec<_> = self.kinds.iter().collect();
        order.sort_by_key(|(classes, topics)| (size(classes), topics.first().copied()));
        order.into_iter().map(move |(classes, topics)| {
            let mut members: Vec<_> = classes.iter().flat_map(of).copied().collect();
            members.sort_unstable();
            (members, topics.as_slice())
        })
    }
}
