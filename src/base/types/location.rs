//! Where a broker runs, and so which brokers fail together.

/// The rack of a broker, and its node: the machine, which may run other brokers too. Both are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    pub rack: Option<String>,
    pub node: Option<String>,
}

impl Location {
    /// How many of `others` are on this node. A broker without a node shares it with no other broker.
    pub fn on_same_node<'l>(&self, others: impl IntoIterator<Item = &'l Self>) -> usize {
        others.into_iter().filter(|other| self.node.is_some() && other.node == self.node).count()
    }

    /// A location in which an empty name means none.
    #[cfg(any(test, feature = "testing"))]
    pub fn of(rack: &str, node: &str) -> Self {
        let name = |name: &str| (!name.is_empty()).then(|| name.to_owned());
        Self { rack: name(rack), node: name(node) }
    }
}
