//! Decides which new directory gets the logs of each old one, and checks that the new directories can take
//! them. Hard links cannot leave a mount, so a broker with several disks needs a new directory on each.

use std::io;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::owner::{check_writable, owner_of, owner_of_new_files};
use ketcd_base::sys::files::read;
use ketcd_base::sys::{Volume, may_have_reflinks};
use ketcd_base::types::BrokerId;
use ketcd_base::types::words::bytes;
use ketcd_log::adopt::{SourceDirectory, SourceLog, is_unfinished};
use ketcd_metadata::image::ClusterImage;
use ketcd_migration::replicas::Difference;
use ketcd_operations::prelude::*;

use super::new_directory::check_unused;
use super::source::SourceCluster;

/// The new directories, and where the logs of each old directory go.
pub struct Disks {
    /// The values of `--data`.
    new: Vec<PathBuf>,
    transfers: Vec<Transfer>,
    has_one_broker: bool,
}

/// The way of the logs of one old directory.
struct Transfer {
    broker: BrokerId,
    old: PathBuf,
    /// The user that owns the old logs. In Bitnami's image, the directory above them belongs to root.
    owner: Option<u32>,
    /// One of [`Disks::new`].
    new: PathBuf,
    size_bytes: u64,
    /// The bytes that must be written even if files can be linked.
    unshared_bytes: u64,
}

impl Disks {
    /// Fails unless the `new` directories are unused, and have room for the logs of the topics in `image`.
    pub fn new(original: &SourceCluster, image: &ClusterImage, new: &[PathBuf]) -> Outcome<Self> {
        check_separate(new)?;
        check_unused(new)?;

        let mut transfers: Vec<Transfer> = Vec::new();
        for old in original.directories.iter().filter(|old| !old.logs.is_empty()) {
            let target = choose_target(old, new, &transfers)?;
            let logs = || old.logs.iter().filter(|log| image.topics.contains_key(&log.topic_id));
            transfers.push(Transfer {
                broker: BrokerId(old.meta.node_id),
                old: old.path().to_owned(),
                owner: owner_of_logs(old),
                new: target.clone(),
                size_bytes: logs().map(SourceLog::size_bytes).sum(),
                unshared_bytes: logs().map(SourceLog::unshared_bytes).sum(),
            });
        }

        let disks = Self { new: new.to_vec(), transfers, has_one_broker: original.brokers.len() == 1 };
        disks.check_space()?;
        Ok(disks)
    }

    /// The values of `--data`.
    pub fn roots(&self) -> &[PathBuf] {
        &self.new
    }

    /// The new `log.dirs` of a broker. Several brokers get directories `node-ID` on the disks that they use.
    pub fn log_dirs(&self, broker: BrokerId) -> Vec<PathBuf> {
        let is_used = |root: &&PathBuf| {
            self.has_one_broker || self.transfers.iter().any(|it| it.broker == broker && it.new == **root)
        };
        let mut roots: Vec<&PathBuf> = self.new.iter().filter(is_used).collect();
        if roots.is_empty() {
            roots.extend(self.new.first());
        }
        roots.into_iter().map(|root| self.log_dir_in(root, broker)).collect()
    }

    /// The new log directory that gets the logs of `old`. It is `None` if `old` has no logs.
    pub fn log_dir_for(&self, old: &SourceDirectory) -> Option<PathBuf> {
        let transfer = self.transfers.iter().find(|transfer| transfer.old == old.path())?;
        Some(self.log_dir_in(&transfer.new, transfer.broker))
    }

    fn log_dir_in(&self, root: &Path, broker: BrokerId) -> PathBuf {
        if self.has_one_broker { root.to_owned() } else { root.join(format!("node-{broker}")) }
    }

    /// The bytes that hard links cannot share. With reflinks, fewer may be copied.
    pub fn copy_bytes(&self, broker: BrokerId) -> u64 {
        let of_broker = self.transfers.iter().filter(|transfer| transfer.broker == broker);
        of_broker.map(|transfer| transfer.bytes_to_write(transfer.can_link())).sum()
    }

    /// What an operator should know about the places and the owners of the new directories.
    pub fn differences(&self) -> Vec<Difference> {
        let shared = self.transfers.iter().find(|it| have_same(Volume::device_id, &it.old, &it.new));
        self.transfers
            .iter()
            .filter_map(Transfer::placement)
            .chain(shared.and_then(Transfer::owners))
            .collect()
    }

    /// Fails unless what is certainly copied fits on each file system.
    fn check_space(&self) -> Outcome {
        // The files of an interrupted attempt are removed first, so the free space is not known.
        if self.new.iter().any(|root| is_unfinished(root)) {
            return Ok(());
        }

        for root in &self.new {
            let Some(parent) = existing(root) else { continue };
            let space = Volume::open_existing(parent).and_then(|volume| volume.space());
            let space = space.map_err(|error| Error::failure(error.to_string()).at(parent.display()))?;

            let here = self.transfers.iter().filter(|it| have_same(Volume::device_id, &it.new, root));
            let needed_bytes = here.map(Transfer::certain_copy_bytes).sum();
            if space.usable_bytes < needed_bytes {
                return Err(no_space(needed_bytes, space.usable_bytes).at(root.display()));
            }
        }
        Ok(())
    }
}

impl Transfer {
    fn can_link(&self) -> bool {
        is_on_same_mount(&self.old, &self.new) && self.other_owner().is_none()
    }

    /// The bytes that neither hard links nor reflinks can share.
    fn certain_copy_bytes(&self) -> u64 {
        let may_reflink = existing(&self.new).is_some_and(may_have_reflinks)
            && have_same(Volume::device_id, &self.old, &self.new);
        self.bytes_to_write(may_reflink || self.can_link())
    }

    const fn bytes_to_write(&self, is_shared: bool) -> u64 {
        if is_shared { self.unshared_bytes } else { self.size_bytes }
    }

    /// The owner of the new files, if that user may not link the old ones.
    fn other_owner(&self) -> Option<u32> {
        let before = self.owner?;
        owner_of_new_files(&self.new, &self.old).ok().filter(|after| ![before, 0].contains(after))
    }

    fn placement(&self) -> Option<Difference> {
        let why = if read::is_within(existing(&self.new)?, &self.old) {
            "contains the new directory: Kafka does not start on it until that is moved away"
        } else if !have_same(Volume::mount_id, &self.old, &self.new) {
            "is in another mount than the new directory, so its files are copied"
        } else {
            return None;
        };
        Some(Difference { what: self.old.display().to_string(), why: why.to_owned() })
    }

    /// What to know about the owner of files that are linked into both an old and a new directory.
    fn owners(&self) -> Option<Difference> {
        let before = self.owner?;
        if before != 0 && owner_of_new_files(&self.new, &self.old).is_ok_and(|owner| owner == 0) {
            return Some(Difference {
                what: format!("{} belongs to root", self.new.display()),
                why: format!(
                    "only root could run ketcd on it. To run ketcd as Kafka's user, run this before the \
                     adoption: chown {before} {}",
                    self.new.display()
                ),
            });
        }

        Some(match self.other_owner() {
            None => Difference {
                what: format!("the files keep their owner, user {before}"),
                why:
                    "do not use chown on the new directory, because that would also change the old files. To \
                      run ketcd as another user, create the new directory for that user first"
                        .to_owned(),
            },
            Some(after) => Difference {
                what: format!("owner of the files: user {after} instead of {before}"),
                why: "they are copied if the file system cannot share them between users (XFS and Btrfs can)"
                    .to_owned(),
            },
        })
    }
}

/// Chooses a new directory on the mount of `old`, or any if that mount has none. Among several, it takes the
/// first of those that have got the fewest old directories of this broker.
fn choose_target<'a>(
    old: &SourceDirectory,
    new: &'a [PathBuf],
    earlier: &[Transfer],
) -> Outcome<&'a PathBuf> {
    let cost = |root: &&PathBuf| {
        let taken = earlier.iter().filter(|it| it.broker.get() == old.meta.node_id && it.new == **root);
        (!is_on_same_mount(old.path(), root), taken.count())
    };
    new.iter().min_by_key(cost).ok_or_else(|| Error::invalid("name a new directory: --data NEW"))
}

fn owner_of_logs(old: &SourceDirectory) -> Option<u32> {
    owner_of(&old.path().join(old.logs.first()?.partition.to_string())).ok()
}

fn no_space(needed_bytes: u64, free_bytes: u64) -> Error {
    Error::failure(format!("{} must be copied, and only {} are free", bytes(needed_bytes), bytes(free_bytes)))
        .help(
            "a new directory with the mount and the owner of the old one shares its files, except those with \
             old message formats",
        )
        .help("for a broker with several disks, name a new directory on each: --data NEW,NEW")
}

/// Fails if a new directory is named twice, or lies in another one.
fn check_separate(new: &[PathBuf]) -> Outcome {
    let absolute: Vec<PathBuf> = new.iter().filter_map(|path| std::path::absolute(path).ok()).collect();
    let is_within_another = |path: &&PathBuf| absolute.iter().filter(|it| path.starts_with(it)).count() > 1;
    match absolute.iter().find(is_within_another) {
        Some(path) => Err(Error::invalid("--data names this directory twice, or also a directory above it")
            .at(path.display())),
        None => Ok(()),
    }
}

/// Fails if this user could not create or fill the directory `new`.
pub fn check_creatable(new: &Path) -> io::Result<()> {
    existing(new).map_or(Ok(()), check_writable)
}

pub fn is_on_same_mount(one: &Path, other: &Path) -> bool {
    have_same(Volume::device_id, one, other) && have_same(Volume::mount_id, one, other)
}

/// The path itself or its nearest parent that exists.
fn existing(path: &Path) -> Option<&Path> {
    let here = Path::new(".");
    path.ancestors()
        .map(|path| if path == Path::new("") { here } else { path })
        .find(|path| read::exists(path))
}

fn have_same(id: fn(&Volume) -> io::Result<u64>, one: &Path, other: &Path) -> bool {
    let id_of = |path: &Path| id(&*Volume::open_existing(existing(path)?).ok()?).ok();
    id_of(one) == id_of(other)
}
