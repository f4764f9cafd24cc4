//! Warnings of this broker: risks that are not yet failures. Unlike [problems](super::problems), they leave the cluster healthy.
//!
//! `/readyz?verbose`, the metric `ketcd_warnings{kind=...}` and `ketcd cluster health` show them. They have an entry of their own in the
//! broker's configuration, because earlier versions of that command count everything in the entry of the problems as one.
//!
//! To add a warning, add a [`WarningKind`] and a function that [`Reports::warnings`] calls. It must not use the network: what a task finds,
//! it keeps with [`Health::set_warning`](crate::broker::context::health::Health::set_warning).

use parking_lot::Mutex;

use super::Reports;
use crate::broker::controller::locations::Selection;
use crate::client::reports::{Warning, WarningKind};
use crate::metadata::EtcdDatabase;
use crate::types::TopicPartition;

impl Reports {
    /// Returns the warnings of this broker. Cost: the topics that have changed since the last call, and those with a warning.
    pub fn warnings(&self) -> Vec<Warning> {
        let found = self.cx.health.warnings.lock().clone();
        let shared = self.shared_racks().into_iter().chain(self.shared_nodes());
        shared
            .chain(of_etcd(&self.cx.metadata.etcd_database()))
            .chain(self.set_aside())
            .chain(found)
            .collect()
    }

    fn set_aside(&self) -> Option<Warning> {
        let image = self.cx.image();
        let strays = self.cx.log_dirs.set_aside(|id| image.topics.contains_key(&id));
        let (first, _) = strays.first()?;
        let text = format!(
            "a leader was elected without records that may have been acknowledged: they are set aside for the retention of their topic, the \
             first in {}; ketcd topic strays lists them, and shows how to adopt or delete them",
            first.display()
        );
        Some(Warning { kind: WarningKind::RecordsSetAside, count: strays.len(), text })
    }

    fn shared_racks(&self) -> Option<Warning> {
        let (count, first) = self.selected(&self.sharing_racks)?;
        let text = format!(
            "replicas of {count} partitions share a zone (broker.rack) although another zone has none, the first is {first}: the \
             failure of one zone can stop their writes; what the controller has moved by itself moves back, and this spreads the \
             others: ketcd cluster rebalance"
        );
        Some(Warning { kind: WarningKind::ReplicasShareRack, count, text })
    }

    fn shared_nodes(&self) -> Option<Warning> {
        let (count, first) = self.selected(&self.sharing_nodes)?;
        let text = format!(
            "replicas of {count} partitions share a node (broker.node) although another node has fewer, the first is {first}: the \
             failure of one node can stop their writes; this spreads them: ketcd cluster rebalance"
        );
        Some(Warning { kind: WarningKind::ReplicasShareNode, count, text })
    }

    /// On the controller, the number of selected partitions and the first of them.
    fn selected(&self, selection: &Mutex<Selection>) -> Option<(usize, TopicPartition)> {
        let image = self.cx.image();
        image.controller.filter(|(controller, _)| *controller == self.cx.id())?;
        let mut selection = selection.lock();
        let mut partitions = selection.of(&image);
        let (topic, index, _) = partitions.next()?;
        Some((partitions.count() + 1, TopicPartition::new(topic.name.clone(), index)))
    }
}

fn of_etcd(database: &EtcdDatabase) -> impl Iterator<Item = Warning> {
    const REPAIR: &str = "give its user the role root (etcdctl user grant-role USER root)";
    let compaction = database.compaction_refusal.as_ref().map(|why| {
        let text = format!(
            "etcd.dedicated is set, but etcd does not let the broker compact its history ({why}), which grows until etcd takes no \
             changes: {REPAIR}, or start etcd with --auto-compaction-retention=1h and remove etcd.dedicated"
        );
        Warning { kind: WarningKind::EtcdCompactionRefused, count: 1, text }
    });
    let status = database.status_refusal.as_ref().map(|why| {
        let text = format!(
            "etcd does not show the broker its status ({why}), so a restore of etcd from its snapshot may go unnoticed, and no warning \
             shows a database that is nearly full or a member that is behind: {REPAIR}, or upgrade etcd to 3.7"
        );
        Warning { kind: WarningKind::EtcdStatusRefused, count: 1, text }
    });
    compaction.into_iter().chain(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_of_etcd_is_a_warning_with_its_reason() {
        assert_eq!(of_etcd(&EtcdDatabase::default()).count(), 0);
        let why = Some("permission denied".to_owned());
        let database =
            EtcdDatabase { compaction_refusal: why.clone(), status_refusal: why, ..EtcdDatabase::default() };
        let warnings: Vec<_> = of_etcd(&database).collect();
        assert_eq!(
            [warnings[0].kind, warnings[1].kind],
            [WarningKind::EtcdCompactionRefused, WarningKind::EtcdStatusRefused]
        );
        assert!(warnings.iter().all(|warning| warning.text.contains("(permission denied)")), "{warnings:?}");
    }
}
