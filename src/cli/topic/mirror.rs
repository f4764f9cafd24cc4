//! How `ketcd topic list` and `ketcd topic describe` show a mirror.

use std::collections::BTreeSet;

use ketcd_operations::topic::mirror::DescribedMirror;

use crate::prelude::*;

/// The cell of the column MIRROR OF. Scripts get only the id of the source's cluster.
pub(super) fn cell(mirror: &DescribedMirror, format: Format) -> String {
    let source = &mirror.source_cluster_id;
    match mirror.stopped.len() {
        _ if format == Format::Plain => source.clone(),
        _ if mirror.paused => format!("{source} (paused)"),
        0 => source.clone(),
        stopped => format!("{source} ({stopped} stopped)"),
    }
}

/// The line that names the source.
pub(super) fn source(mirror: &DescribedMirror) -> String {
    let topic = mirror.source_topic_id.map(|id| format!(", topic id {id}")).unwrap_or_default();
    let pause = if mirror.paused { "; paused after a restore: see ketcd mirror status" } else { "" };
    format!("read-only mirror of cluster {}{topic}{pause}", mirror.source_cluster_id)
}

/// The lost offsets and the stopped partitions, each after an empty line. They are lines and not tables,
/// because a table would cut the causes at the width of the terminal.
pub(super) fn problems(mirror: &DescribedMirror) -> Screen {
    let mut screen = Screen::default();
    if !mirror.lost.is_empty() {
        screen = screen.and("").and("The source deleted these offsets before they were copied:");
        for lost in &mirror.lost {
            screen.push(format!("  partition {}: {} to {}", lost.partition, lost.start, lost.end - 1));
        }
    }

    if !mirror.stopped.is_empty() {
        screen = screen.and("").and("These partitions are no longer copied:");
        for stopped in &mirror.stopped {
            screen.push(format!("  partition {}: {}", stopped.partition, stopped.problem));
        }
        let repairs: BTreeSet<_> = mirror.stopped.iter().map(|stopped| &stopped.repair).collect();
        for repair in repairs {
            screen.push(format!("help: {repair}"));
        }
    }
    screen
}
