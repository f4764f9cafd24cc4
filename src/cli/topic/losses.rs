//! Asks on a terminal before a change of settings deletes stored records.

use std::io::IsTerminal as _;

use ketcd_client::requests::configs::{self, Resource};
use ketcd_operations::topic::retention::{self, Edit, Loss, Records};

use crate::prelude::*;

/// The most topics that get a line of their own.
const TOPICS_MAX: usize = 20;

/// The option of the commands that change settings.
#[derive(Debug, clap::Args)]
pub struct LossArgs {
    /// Do not ask on a terminal before a change that deletes stored records
    #[arg(short = 'y', long)]
    yes: bool,
}

impl LossArgs {
    /// Prints what `changes` would delete, and returns the question that the user must confirm. Returns
    /// `None` if they delete nothing, and without a terminal, because a script has named the change itself.
    pub async fn question(
        &self,
        cluster: &mut Cluster,
        resource: &Resource,
        changes: &[(&str, Option<&str>)],
    ) -> Outcome<Option<String>> {
        if self.yes || !std::io::stdin().is_terminal() {
            return Ok(None);
        }

        let edits: Vec<Edit<'_>> = changes.iter().map(|(key, value)| (resource, *key, *value)).collect();
        let losses = retention::losses(cluster, &edits).await;
        if losses.as_ref().is_ok_and(Vec::is_empty) {
            return Ok(None);
        }

        // Nobody is asked about a change that is refused anyway. Apache Kafka tries a change of one broker
        // only on that broker, which may be down.
        if !matches!(resource, Resource::Broker(_)) {
            configs::validate(&mut cluster.first, resource, changes.iter().copied()).await?;
        }
        match losses {
            Ok(losses) => output::messages(&screen(&losses)),
            Err(error) => message!("this may delete stored records, which cannot be counted now: {error}"),
        }
        Ok(Some(format!("change {resource}, and delete these records")))
    }
}

fn screen(losses: &[Loss]) -> Screen {
    let (named, others) = losses.split_at(losses.len().min(TOPICS_MAX));
    let mut screen = Screen::default();
    for loss in named {
        screen += lines(&format!("topic {}", loss.topic), loss.deleted, loss.compacted);
    }

    let total = |of: fn(&Loss) -> Records| others.iter().map(of).fold(Records::default(), Records::and);
    let subject = count(others.len(), "other topic");
    screen += lines(&subject, total(|loss| loss.deleted), total(|loss| loss.compacted));
    screen
}

fn lines(subject: &str, deleted: Records, compacted: Records) -> Screen {
    let mut screen = Screen::default();
    if !deleted.is_none() {
        screen.push(format!("{subject}: this deletes {deleted}"));
    }
    if !compacted.is_none() {
        screen.push(format!("{subject}: of {compacted}, compaction keeps only the last one of each key"));
    }
    screen
}
