//! Shows the reassignments in progress, with the bytes that the new replicas have copied.

use ketcd_operations::topic::reassignments::Reassignment;

use crate::prelude::*;

/// `2 partitions move, 1 GiB of 3 GiB copied`.
pub fn progress(all: &[Reassignment]) -> String {
    let copied: u64 = all.iter().filter_map(|one| one.copied_bytes).sum();
    let total: u64 = all.iter().filter_map(|one| one.total_bytes).sum();
    let copied = words::bytes(copied.min(total));
    let total = words::bytes(total);
    format!("{} to move, {copied} of {total} copied", count(all.len(), "partition"))
}

/// Prints the reassignments in progress.
pub fn print(all: &[Reassignment], output: OutputArgs) -> Outcome {
    let table = Table::new(&["TOPIC", "PARTITION", "REPLICAS", "ADDING", "REMOVING", "COPIED"]);
    output.list(all, table.if_empty("no replicas are being moved"), |it| {
        let copied = it
            .copied_bytes
            .zip(it.total_bytes)
            .map(|(copied, total)| format!("{} of {}", words::bytes(copied.min(total)), words::bytes(total)));
        json!([it.topic, it.partition, it.replicas, it.adding, it.removing, copied])
    })
}
