//! Finds out what a change of settings would do to stored records, before the change is made.
//!
//! [`omissions`] is for `ketcd apply` and `resources.path`, where a line that is missing from a file removes
//! a setting. [`losses`] is for the commands that name the settings which they change. Both treat a partition
//! that cannot be asked as one that has records.

mod affected;
mod count;
mod settings;

use std::collections::BTreeSet;
use std::fmt;

use ketcd_client::requests::mirrors;

use self::affected::Affected;
use self::count::Contents;
pub use self::count::Records;
use self::settings::{Cut, Shift};
pub use self::settings::{Edit, concerns_records};
use crate::prelude::*;

/// A topic with records that gets a shorter retention or another cleanup policy because a value is removed.
#[derive(Debug)]
pub struct Omission {
    pub topic: String,
    records: Records,
    /// The settings that change, each with its new and its old value.
    effects: BTreeSet<String>,
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effects = Vec::from_iter(self.effects.iter().map(String::as_str)).join(", and ");
        write!(
            f,
            "topic {} has {}, and because the files omit a setting, {effects}",
            self.topic, self.records
        )
    }
}

/// Returns the topics whose records are at risk because of the removals among `edits`. The other edits count
/// too, because they may set the default that replaces a removed value.
pub async fn omissions(cluster: &mut Cluster, edits: &[Edit<'_>]) -> Outcome<Vec<Omission>> {
    if !edits.iter().any(|edit| edit.2.is_none() && concerns_records(edit)) {
        return Ok(Vec::new());
    }

    let harmed =
        affected::find(cluster, edits).await?.into_iter().filter_map(|Affected { topic, shifts }| {
            let effects: BTreeSet<String> = shifts.values().flat_map(Shift::harmful_omissions).collect();
            (!effects.is_empty()).then_some((topic, effects))
        });
    let (topics, effects): (Vec<_>, Vec<_>) = harmed.unzip();
    let ranges = count::ranges(cluster, &topics).await;
    let omissions = topics.iter().zip(effects).map(|(topic, effects)| {
        let records = Records::of(topic, |partition| ranges.get(partition).map(|all| all.end - all.start));
        Omission { topic: name_of(topic), records, effects }
    });
    Ok(omissions.filter(|omission| !omission.records.is_none()).collect())
}

/// The stored records of a topic that a change of settings deletes.
#[derive(Debug)]
pub struct Loss {
    pub topic: String,
    /// The oldest records, which the topic no longer retains.
    pub deleted: Records,
    /// The records that compaction begins to thin out. Only reading them would tell how many it deletes.
    pub compacted: Records,
}

/// Returns the topics that would lose records if `edits` were made now.
pub async fn losses(cluster: &mut Cluster, edits: &[Edit<'_>]) -> Outcome<Vec<Loss>> {
    let mut cuts: Vec<_> = affected::find(cluster, edits).await?.into_iter().filter_map(cut_of).collect();
    spare_mirrors(cluster, &mut cuts).await?;

    let contents = Contents::read(cluster, &cuts).await;
    let losses = cuts.iter().map(|(topic, cut)| {
        let mut loss =
            Loss { topic: name_of(topic), deleted: Records::default(), compacted: Records::default() };
        if (Cut { compacts: false, ..*cut }) != Cut::default() {
            loss.deleted = Records::of(topic, |partition| contents.deleted(partition, *cut));
        }
        if cut.compacts {
            loss.compacted = Records::of(topic, |partition| contents.stored(partition));
        }
        loss
    });
    Ok(losses.filter(|loss| !loss.deleted.is_none() || !loss.compacted.is_none()).collect())
}

/// Returns the topic with only the partitions that have a replica on a broker which keeps less, and the
/// strictest cut of these brokers.
fn cut_of(affected: Affected) -> Option<(MetadataResponseTopic, Cut)> {
    let Affected { mut topic, mut shifts } = affected;
    shifts.retain(|_, shift| shift.cut() != Cut::default());
    topic.partitions.retain(|partition| partition.replica_nodes.iter().any(|id| shifts.contains_key(&id.0)));
    Some((topic, shifts.values().map(Shift::cut).reduce(Cut::and)?))
}

/// Takes the limits of age and size out of the cuts of mirrors, which follow their source instead (rule M4).
async fn spare_mirrors(cluster: &mut Cluster, cuts: &mut [(MetadataResponseTopic, Cut)]) -> Outcome {
    let names: Vec<String> = cuts.iter().map(|(topic, _)| name_of(topic)).collect();
    let marks = mirrors::marks(&mut cluster.first, names).await?;
    for (topic, cut) in cuts {
        if matches!(marks.get(&name_of(topic)), Some(Ok(Some(_)))) {
            *cut = Cut { age_ms: None, size_bytes: None, ..*cut };
        }
    }
    Ok(())
}
