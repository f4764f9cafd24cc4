//! Warnings of this broker: risks that are not yet failures. Unlike [problems](super::problems), they leave the cluster healthy.
//!
//! `/readyz?verbose`, the metric `ketcd_warnings{kind=...}` and `ketcd cluster health` show them. They have an entry of their own in the
//! broker's configuration, because earlier versions of that command count everything in the entry of the problems as one.
//!
//! To add a warning, add a [`Kind`] and a function that [`Broker::warnings`] calls. It must not use the network: what a task finds,
//! it keeps with [`Broker::set_warning`].

use serde::Serialize;

use crate::broker::Broker;
use crate::metadata::EtcdDatabase;
use crate::types::enumeration;

enumeration! {
    /// A kind of warning. Its name is stable, because alerts use it.
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Kind {
        /// Replicas of a partition share a rack although another rack has none. Only the controller reports it.
        ReplicasShareRack => "replicas_share_rack",
        /// `etcd.dedicated` is set, and etcd does not let this broker compact its history.
        EtcdCompactionRefused => "etcd_compaction_refused",
        /// etcd does not show this broker its status.
        EtcdStatusRefused => "etcd_status_refused",
        /// The keys that check the tokens of OAUTHBEARER cannot be read again.
        TokenKeysNotRead => "token_keys_not_read",
        /// A certificate of this broker expires soon.
        CertificateExpires => "certificate_expires",
        /// Certificate files have changed and cannot be used, so the old certificates stay.
        CertificateNotReloaded => "certificate_not_reloaded",
        /// A TLS handshake of this broker with itself fails on the listener between brokers, but no other broker is known to suffer.
        InterBrokerTls => "inter_broker_tls",
    }
}

/// A warning of this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Warning {
    pub kind: Kind,
    /// How many partitions are affected; 1 if there is nothing to count.
    pub count: usize,
    /// One sentence: what may happen, and what an operator can do.
    pub text: String,
}

impl Broker {
    /// Returns the warnings of this broker. Cost: the topics that have changed since the last call, and those with a warning.
    pub fn warnings(&self) -> Vec<Warning> {
        let found = self.found_warnings.lock().clone();
        self.shared_racks()
            .into_iter()
            .chain(of_etcd(&self.metadata().etcd_database()))
            .chain(found)
            .collect()
    }

    /// Keeps a warning that a task has found, with its count and text, and logs it when it begins or changes. `None`: it has ended.
    pub fn set_warning(&self, kind: Kind, found: Option<(usize, String)>) {
        let found = found.map(|(count, text)| Warning { kind, count, text });
        let mut warnings = self.found_warnings.lock();
        if let Some(new) = found.as_ref().filter(|found| !warnings.contains(found)) {
            tracing::warn!(warning = kind.name(), "{}", new.text);
        }
        warnings.retain(|warning| warning.kind != kind);
        warnings.extend(found);
    }

    fn shared_racks(&self) -> Option<Warning> {
        let image = self.image();
        image.controller.filter(|(controller, _)| *controller == self.id())?;
        let mut selection = self.sharing_racks.lock();
        let mut partitions = selection.of(&image);
        let (topic, index, _) = partitions.next()?;
        let count = partitions.count() + 1;
        let text = format!(
            "replicas of {count} partitions share a zone (broker.rack) although another zone has none, the first is {}-{index}: the \
             failure of one zone can stop their writes; what the controller has moved by itself moves back, and this spreads the \
             others: ketcd cluster rebalance",
            topic.name
        );
        Some(Warning { kind: Kind::ReplicasShareRack, count, text })
    }
}

fn of_etcd(database: &EtcdDatabase) -> impl Iterator<Item = Warning> {
    const REPAIR: &str = "give its user the role root (etcdctl user grant-role USER root)";
    let compaction = database.compaction_refusal.as_ref().map(|why| {
        let text = format!(
            "etcd.dedicated is set, but etcd does not let the broker compact its history ({why}), which grows until etcd takes no \
             changes: {REPAIR}, or start etcd with --auto-compaction-retention=1h and remove etcd.dedicated"
        );
        Warning { kind: Kind::EtcdCompactionRefused, count: 1, text }
    });
    let status = database.status_refusal.as_ref().map(|why| {
        let text = format!(
            "etcd does not show the broker its status ({why}), so a restore of etcd from its snapshot may go unnoticed, and nobody is \
             told of a database that is nearly full or a member that is behind: {REPAIR}, or upgrade etcd to 3.7"
        );
        Warning { kind: Kind::EtcdStatusRefused, count: 1, text }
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
            [Kind::EtcdCompactionRefused, Kind::EtcdStatusRefused]
        );
        assert!(warnings.iter().all(|warning| warning.text.contains("(permission denied)")), "{warnings:?}");
    }
}
