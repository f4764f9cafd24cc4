//! Keeps a backup of the cluster's metadata in the first log directory, so that a cluster whose etcd is lost
//! can be rebuilt (`ketcd meta restore`, `ketcd adopt`). Earlier states are kept too, because a mistake
//! reaches the backup within seconds.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ketcd_base::sys::Volume;
use ketcd_base::sys::files::presence::Presence;
use ketcd_base::sys::files::small_file;
use ketcd_base::types::{Millis, Moment, task};
use ketcd_base::warn;
use ketcd_metadata::backup::changes::{self, Change};
use ketcd_metadata::backup::{Backup, FILE_NAME};
use ketcd_metadata::image::ClusterImage;
use tokio_util::sync::CancellationToken;

use crate::context::BrokerContext;

/// Shortest pause between two writes.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause after changes were written is at least this many times as long as that took: after the loss of a
/// broker with many partitions, the elections need the processor.
const CHANGES_PAUSE_FACTOR: u32 = 10;
/// Pause before the first write if there is a copy of the last run: the start needs the processor too.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The pause after the whole copy was written is at least this many times as long as that took. Until then,
/// only the changes are written.
const PAUSE_FACTOR: u32 = 100;
/// That pause is also at least this long per topic: with 100,000 topics, the whole copy is written every 17
/// minutes.
const PAUSE_PER_TOPIC: Duration = Duration::from_millis(10);
/// Pause before a copy that failed is tried again, if nothing changes meanwhile.
const RETRY: Duration = Duration::from_secs(60);
const HOUR: Millis = 3_600_000;
/// For each of these ages, one state that is at least as old is kept.
const AGES: [Millis; 3] = [HOUR, 24 * HOUR, 7 * 24 * HOUR];

/// Writes the metadata after each change, at most once a second, and once more at the end.
pub async fn run(cx: Arc<BrokerContext>, directory: PathBuf, stop: CancellationToken) {
    let mut images = cx.metadata.images();
    // The `events_revision` of the last image whose metadata this process wrote.
    let mut written = 0;
    let mut copies = match BackupFiles::open(directory) {
        Ok(copies) => copies,
        Err(error) => return warn!(%error, "no backup of the metadata is kept"),
    };
    if copies.directory.join(FILE_NAME).exists() {
        stop.run_until_cancelled(tokio::time::sleep(FIRST_PAUSE)).await;
    }

    let mut whole_due = Moment::BOOT;
    let mut pause = PAUSE;
    loop {
        let is_last = stop.is_cancelled();
        let image = images.borrow_and_update().clone();
        let begun = cx.clock.moment();
        let is_whole = is_last || begun >= whole_due;
        // After a deletion of the cluster's keys in etcd, the file is the only copy.
        let is_deleted = image.brokers.is_empty() && image.topics.is_empty();
        let is_due = image.events_revision != written || (is_whole && copies.has_changes);

        if is_due && !is_deleted {
            let topics = u32::try_from(image.topics.len()).unwrap_or(u32::MAX);
            let revision = image.events_revision;
            let now = cx.clock.now_ms();
            let write = task::spawn_blocking(move || {
                let result = if copies.presence.has_vanished() {
                    Err(io::Error::other("the first log directory was removed or emptied"))
                } else if is_whole {
                    copies.write_whole(&image, now)
                } else {
                    copies.write(&image, now)
                };
                (copies, result)
            });
            // The blocking task returns an error only after a panic.
            let Ok((returned, result)) = write.await else { return };
            copies = returned;

            let end = cx.clock.moment();
            match result {
                Ok(()) => {
                    written = revision;
                    pause = PAUSE.max((end - begun) * CHANGES_PAUSE_FACTOR);
                    if !copies.has_changes {
                        whole_due =
                            end + PAUSE.max((end - begun) * PAUSE_FACTOR).max(PAUSE_PER_TOPIC * topics);
                    }
                }
                Err(error) => {
                    warn!(%error, "the backup of the metadata cannot be written");
                    whole_due = end + RETRY;
                }
            }
        }

        if is_last {
            return;
        }

        let until_whole = (whole_due - cx.clock.moment()).max(PAUSE);
        tokio::select! {
            () = stop.cancelled() => {}
            // An error means that no more images come.
            _ = async { tokio::time::sleep(pause).await; images.changed().await } => {}
            () = tokio::time::sleep(until_whole), if copies.has_changes => {}
        }
    }
}

/// The backup and the earlier states.
struct BackupFiles {
    directory: PathBuf,
    presence: Presence,
    /// The state that the files have, if this process wrote them.
    present: Option<Arc<ClusterImage>>,
    /// The file with changes is not empty.
    has_changes: bool,
    /// When the earlier states were written.
    earlier: Vec<Millis>,
    /// When the last of them was kept, or the first change was written.
    kept_at: Option<Millis>,
}

impl BackupFiles {
    fn open(directory: PathBuf) -> io::Result<Self> {
        let entries = Volume::open_existing(&directory)?.list("")?.unwrap_or_default();
        let mut earlier: Vec<Millis> = entries.iter().filter_map(|entry| time_in(&entry.name)).collect();
        earlier.sort_unstable();
        let kept_at = earlier.last().copied();
        Ok(Self {
            presence: Presence::of(&directory),
            directory,
            present: None,
            has_changes: false,
            earlier,
            kept_at,
        })
    }

    /// Writes only what has changed, if that is possible.
    fn write(&mut self, image: &Arc<ClusterImage>, now: Millis) -> io::Result<()> {
        let follows = |before: &Arc<ClusterImage>| {
            before.restore_generation == image.restore_generation
                && before.revision <= image.revision
                && before.intact == image.intact
        };
        // After an error, the file may end with an incomplete record.
        let Some(before) = self.present.take().filter(follows) else { return self.write_whole(image, now) };
        let change = Change::between(&before, image, now);
        small_file::append_secret(&self.directory.join(changes::FILE_NAME), &change.encode())?;
        self.present = Some(Arc::clone(image));
        self.has_changes = true;
        Ok(())
    }

    /// Writes the current state. The previous file is kept under its revision if it is newer or from another
    /// restore generation, as when an operator has accepted an older etcd. It is kept under its time if the
    /// last state that was kept is an hour old.
    fn write_whole(&mut self, image: &Arc<ClusterImage>, now: Millis) -> io::Result<()> {
        let path = self.directory.join(FILE_NAME);
        let goes_back = |(generation, revision): (u32, i64)| {
            generation != image.restore_generation || revision > image.revision
        };
        // Also due if the clock went back: else no state would be kept until it reaches that time again.
        let is_due = !(0..HOUR).contains(&now.saturating_sub(*self.kept_at.get_or_insert(now)));
        let present = self.present.take().map(|present| (present.restore_generation, present.revision));

        if (is_due || present.is_none_or(goes_back))
            && let Some(Ok(before)) = changes::read(&path)?
        {
            if goes_back(before.age()) {
                let name = format!("{FILE_NAME}.{}", before.revision);
                small_file::replace_secret(&self.directory.join(name), &before.encode())?;
            } else if is_due {
                small_file::replace_secret(&at(&self.directory, before.taken_ms), &before.encode())?;
                let place = self.earlier.partition_point(|taken| *taken < before.taken_ms);
                self.earlier.insert(place, before.taken_ms);
                self.kept_at = Some(before.taken_ms);
                for taken in superfluous(&self.earlier, now) {
                    small_file::remove(&at(&self.directory, taken))?;
                    self.earlier.retain(|other| *other != taken);
                }
            }
        }

        // It contains the verifiers of passwords.
        small_file::replace_secret(&path, &Backup::encode_image(image, now))?;
        // Its records are older than the copy now.
        small_file::remove(&self.directory.join(changes::FILE_NAME))?;

        self.present = Some(Arc::clone(image));
        self.has_changes = false;
        Ok(())
    }
}

/// The file with the state of that time.
fn at(directory: &Path, taken: Millis) -> PathBuf {
    let taken = SystemTime::UNIX_EPOCH + Duration::from_millis(taken.unsigned_abs());
    directory.join(format!("{FILE_NAME}.{}", humantime::format_rfc3339_millis(taken)))
}

/// The time in such a name.
fn time_in(name: &str) -> Option<Millis> {
    let time = humantime::parse_rfc3339(name.strip_prefix(FILE_NAME)?.strip_prefix('.')?).ok()?;
    Millis::try_from(time.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// Returns the times in `taken` whose states are no longer needed. `taken` is in ascending order. For each of
/// [`AGES`], two states are needed: the newest state that has reached that age, and the oldest state that
/// will replace it.
fn superfluous(taken: &[Millis], now: Millis) -> Vec<Millis> {
    let needed: BTreeSet<usize> = AGES
        .iter()
        .flat_map(|age| {
            let old_enough = taken.partition_point(|taken| now.saturating_sub(*taken) >= *age);
            [old_enough.checked_sub(1), Some(old_enough)].into_iter().flatten()
        })
        .collect();
    taken.iter().enumerate().filter(|(place, _)| !needed.contains(place)).map(|(_, taken)| *taken).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_kept_whenever_etcd_goes_back() {
        let directory = support::directory();
        let mut copies = BackupFiles::open(directory.path().to_owned()).unwrap();
        let mut write = |revision| {
            let image = ClusterImage { revision, ..ClusterImage::default() };
            copies.write_whole(&Arc::new(image), 0).unwrap();
        };
        let revision_in = |name: &str| {
            let file = std::fs::read(directory.path().join(name)).ok()?;
            Some(Backup::decode(&file).unwrap().revision)
        };
        write(900);
        write(901);
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "an ordinary change replaces the file"
        );
        // In the same process.
        write(7);
        assert_eq!((revision_in("ketcd-metadata"), revision_in("ketcd-metadata.901")), (Some(7), Some(901)));
        copies = BackupFiles::open(directory.path().to_owned()).unwrap();
        copies.write_whole(&Arc::new(ClusterImage { revision: 3, ..ClusterImage::default() }), 0).unwrap();
        assert_eq!((revision_in("ketcd-metadata"), revision_in("ketcd-metadata.7")), (Some(3), Some(7)));
        assert_eq!(revision_in("ketcd-metadata.901"), Some(901));
    }

    #[test]
    fn states_are_kept_after_the_clock_was_wrong_once() {
        let directory = support::directory();
        let mut copies = BackupFiles::open(directory.path().to_owned()).unwrap();
        let mut revision = 0;
        let mut write = |now| {
            revision += 1;
            copies.write_whole(&Arc::new(ClusterImage { revision, ..ClusterImage::default() }), now).unwrap();
            copies.earlier.clone()
        };
        let five_years = 5 * 365 * 24 * HOUR;
        write(0);
        write(five_years);
        write(five_years + HOUR);
        for hour in 1..5 {
            assert!(write(hour * HOUR).len() > 1);
        }
        assert!(write(5 * HOUR).contains(&(4 * HOUR)), "the newest state that is an hour old");
    }

    #[test]
    fn states_of_an_hour_a_day_and_a_week_ago_are_kept() {
        let directory = support::directory_in_memory();
        let mut copies = BackupFiles::open(directory.path().to_owned()).unwrap();
        let now = |hours: i64| 1_800_000_000_000 + hours * HOUR;
        for hour in 0..24 * 30 {
            let image = ClusterImage { revision: hour + 1, ..ClusterImage::default() };
            copies.write_whole(&Arc::new(image), now(hour)).unwrap();
            let ages: Vec<Millis> = copies.earlier.iter().map(|taken| now(hour) - taken).collect();
            for age in AGES.into_iter().filter(|age| hour * HOUR > 2 * age) {
                assert!(ages.iter().any(|it| (age..=2 * age).contains(it)), "hour {hour}: {ages:?}");
            }
            assert!(ages.len() <= 2 * AGES.len(), "{ages:?}");
        }
        let stored = BackupFiles::open(directory.path().to_owned()).unwrap().earlier;
        assert_eq!(stored, copies.earlier);
        let oldest = std::fs::read(at(directory.path(), stored[0])).unwrap();
        assert_eq!(Backup::decode(&oldest).unwrap().taken_ms, stored[0]);
    }
}
