//! `ketcd log repair`: restores the only remaining copy of a partition by removing its damaged batches.

use std::path::PathBuf;

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::read;
use ketcd_log::{Hole, repair};
use ketcd_node::stopped::lock_to_change;

use super::is_segment;
use crate::prelude::*;

/// Options of `ketcd log repair`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd log repair ketcd-data/orders-0
  ketcd log repair ketcd-data/orders-0 --execute

Use it only if no other replica has the records. Otherwise brokers repair their logs automatically. The \
records in damaged batches are lost; all others keep their offsets. The old segments remain beside the new \
ones as *.log.damaged, those of a second repair as *.log.damaged.2. Run as root, it switches to the owner of \
the directory.")]
pub struct RepairArgs {
    /// A partition's directory
    #[arg(value_name = "DIR")]
    path: PathBuf,
    /// Write the repaired segments; by default, no file is changed
    #[arg(long)]
    execute: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// A removed range, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct LostRange {
    segment: i64,
    position: u64,
    size_bytes: u64,
    first_offset: i64,
    end_offset: i64,
}

impl From<&Hole> for LostRange {
    fn from(hole: &Hole) -> Self {
        Self {
            segment: hole.segment,
            position: hole.bytes.start.into(),
            size_bytes: hole.bytes.len() as u64,
            first_offset: hole.lost_offsets().start,
            end_offset: hole.lost_offsets().end,
        }
    }
}

/// Runs the command.
pub async fn run(args: RepairArgs) -> Outcome {
    let cannot =
        |error: std::io::Error| Error::failure(format!("cannot repair: {error}")).at(args.path.display());
    let hint = "name a partition's directory, such as ketcd-data/orders-0";
    if !read::is_directory(&args.path) {
        return Err(cannot(std::io::ErrorKind::NotADirectory.into()).help(hint));
    }

    // The lock is in the parent of the real path.
    let partition = Volume::open(&args.path).map_err(cannot)?;
    let path = partition.root();
    let invalid_path = || cannot(std::io::ErrorKind::InvalidInput.into());
    let root = path.parent().ok_or_else(invalid_path)?;
    let name = path.file_name().and_then(|name| name.to_str()).ok_or_else(invalid_path)?;
    if !read::directory(path).map_err(cannot)?.iter().any(is_segment) {
        return Err(Error::failure("there are no segments").at(path.display()).help(hint));
    }

    let _lock = if args.execute { Some(lock_to_change(root)?) } else { None };
    let volume = Volume::open(root).map_err(cannot)?;
    let found = repair::holes(&volume, name, false).map_err(cannot)?;
    let patches = repair::patches(&volume, name, &found).map_err(cannot)?;

    let lost: Vec<LostRange> = found.iter().map(LostRange::from).collect();
    args.output.list(&lost, Table::new(&["SEGMENT", "POSITION", "SIZE", "LOST OFFSETS"]), |it| {
        let is_known = it.first_offset < it.end_offset;
        let offsets = is_known.then(|| format!("{}-{}", it.first_offset, it.end_offset - 1));
        json!([it.segment, it.position, words::bytes(it.size_bytes), offsets.as_deref().unwrap_or("none")])
    })?;
    if let Some(patch) = patches.iter().find(|patch| patch.may_lose_marker) {
        message!(
            "warning: a transaction was open at offset {}, and its commit or abort may be lost: see \
             docs/failures.md#records-are-corrupt",
            patch.hole.offsets.start
        );
    }

    if !found.is_empty() {
        message!(
            "warning: a repaired log never fetches these records again. If another replica has them, start \
             the broker instead"
        );
    }

    let holes = count(found.len(), "damaged range");
    if args.execute {
        repair::apply(&volume, name, &patches).map_err(cannot)?;
        message!("{holes} repaired");
    } else {
        message!("dry run: {holes} would be repaired with --execute; nothing was changed");
    }
    Ok(())
}
