//! Reads and prints what a rebalance or a drain would move.

use std::time::Duration;

use ketcd_base::types::Clock;
use ketcd_client::reports::{Argument, PlannedMove, RebalancePreview, Report};

use crate::prelude::*;

pub(super) const MAKE_ROOM: &str = "add a broker or disk space in their rack, put the fullest of several \
    directories into cordoned.log.dirs, or raise replica.replacement.disk.percent";

/// Reads the planned moves for a command that waits, and pauses if replicas are still moving. A preview
/// visits all logs of all brokers, so a slow preview is followed by a longer pause.
pub(super) async fn poll<A: Argument>(
    cluster: &mut Cluster,
    report: &Report<RebalancePreview, A>,
    argument: &A,
) -> Outcome<RebalancePreview> {
    const PAUSE_FACTOR: u32 = 10;
    const PAUSE_MAX: Duration = Duration::from_secs(10);

    let begun = Clock::system().moment();
    let preview = cluster.report_of_any(report, argument).await?;
    if preview.moving > 0 {
        let took = Clock::system().moment() - begun;
        tokio::time::sleep(PAUSE_MAX.min(took * PAUSE_FACTOR)).await;
    }
    Ok(preview)
}

pub(super) fn moves(moves: &[PlannedMove], format: Format) -> Screen {
    if moves.is_empty() {
        return Screen::default();
    }

    // Scripts take the last column for the target.
    if format == Format::Plain {
        let table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO"]);
        return table.rows(moves, |it| json!([it.topic, it.partition, it.from, it.to])).render(format);
    }

    let table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "SIZE"]);
    table
        .rows(moves, |it| json!([it.topic, it.partition, it.from, it.to, words::bytes(it.bytes)]))
        .render(format)
}

/// Prints `head` and then [`disks`]. The output of `-o plain` has only one table, so there they go to stderr.
pub(super) fn print(preview: &RebalancePreview, to: OutputArgs, head: Screen) -> Outcome {
    if to.format == Format::Plain {
        output::messages(&disks(preview, Format::Table));
        return output::text(&head);
    }
    to.print(preview, |format| head + disks(preview, format))
}

/// Each disk before and after the moves, and what does not fit.
pub(super) fn disks(preview: &RebalancePreview, format: Format) -> Screen {
    let mut screen = Screen::default();
    if !preview.disks.is_empty() {
        let table =
            Table::new(&["BROKER", "DIRECTORY", "SIZE", "BEFORE", "AFTER"]).rows(&preview.disks, |it| {
                let used = |bytes| {
                    format!(
                        "{} ({:.0}%)",
                        words::bytes(bytes),
                        100.0 * bytes as f64 / it.total_bytes.max(1) as f64
                    )
                };
                json!([
                    it.broker,
                    it.directory,
                    words::bytes(it.total_bytes),
                    used(it.before_bytes),
                    used(it.after_bytes)
                ])
            });
        screen = screen.and("") + table.render(format);
    }
    for id in &preview.unmeasured {
        screen.push(format!(
            "broker {id} does not describe its disks: it gets no replicas, and the partitions that it leads \
             wait"
        ));
    }
    if preview.partitions_left_out > 0 {
        screen = screen.and("").and(format!("{}: {MAKE_ROOM}", no_room(preview)))
            + moves(&preview.left_out, format);
    }
    screen
}

pub(super) fn no_room(preview: &RebalancePreview) -> String {
    format!("no disk has room for {}", count(preview.partitions_left_out, "partition"))
}
