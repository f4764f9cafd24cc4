//! The controller applies the folder `resources.path` when its files differ from those that were applied
//! last. What an operator has changed since stays until then, also under a new controller. Of the same files,
//! only the changes that have failed are tried again. Nothing is pruned, and a topic is left alone if a
//! setting that its file omits would put its records at risk.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ketcd_base::types::{Backoff, task};
use ketcd_base::{info, warn};
use ketcd_broker::Broker;
use ketcd_broker::admin::configs::entries;
use ketcd_broker::auth::users;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_client::requests::configs::{self, Resource};
use ketcd_handlers::dispatch::in_process::{self, InProcess};
use ketcd_metadata::MetadataError;
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::Applied;
use ketcd_operations::Outcome;
use ketcd_operations::client::Cluster;
use ketcd_operations::topic::retention::{self, Omission};
use ketcd_resources::Configs;
use ketcd_resources::changes::apply_plan;
use ketcd_resources::current::{Current, Defaults};
use ketcd_resources::files::Files;
use ketcd_resources::owners::stored;
use ketcd_resources::plan::{Change, Plan};
use ketcd_security::sasl::scram::{Hash, ITERATIONS};
use tokio_util::sync::CancellationToken;

/// For `ketcd apply --prune --owner`, and in the audit trail.
const OWNER: &str = "resources.path";
/// The entries of [`Progress`]. Their resource has no name, so that no client can read them.
const TRIED: &str = "tried";
const LEFT: &str = "left";
/// The digest of files that are applied completely. Earlier versions have only this entry.
const DIGEST: &str = "digest";
/// Interval between two readings of the folder.
const PAUSE: Duration = Duration::from_secs(1);
/// The intervals between two readings while changes fail.
const BACKOFF: Backoff = Backoff::from_millis(2_000, 16_000);
/// Time limit of each change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a round has not applied everything.
struct NotApplied {
    count: usize,
    first_cause: String,
}

impl NotApplied {
    fn problem(&self, folder: &Path) -> Problem {
        let folder = folder.display();
        let more = if self.count > 1 { format!(" (and {} more)", self.count - 1) } else { String::new() };
        Message {
            fact: &format!("the files in {folder} are not applied completely: {}{more}", self.first_cause),
            consequence: "the cluster differs from them",
            repair: &format!("correct them. `ketcd apply -f {folder} --dry-run` shows all errors"),
        }
        .of(ProblemKind::ResourcesNotApplied, self.count)
    }
}

/// How far the files that were applied last have got.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Progress {
    digest: String,
    /// The [`fingerprint`] of each change that has failed.
    left: BTreeSet<String>,
}

impl Progress {
    fn read(entries: &Configs) -> Option<Self> {
        let left = entries.get(LEFT)?.split_whitespace().map(str::to_owned).collect();
        Some(Self { digest: entries.get(TRIED)?.clone(), left })
    }

    fn entries(&self) -> Configs {
        let left = Vec::from_iter(self.left.iter().map(String::as_str)).join(" ");
        let complete = self.left.is_empty().then(|| (DIGEST, self.digest.clone()));
        let entries = [(TRIED, self.digest.clone()), (LEFT, left)].into_iter().chain(complete);
        entries.map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

/// Which changes a round makes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Work {
    /// The files are new.
    All,
    /// Those with these fingerprints.
    Again(BTreeSet<String>),
    /// None: an earlier version has applied the files, but has not stored what they list.
    OnlyClaims,
}

impl Work {
    /// What is left to do for the files with this digest.
    fn of(digest: &str, entries: &Configs) -> Option<Self> {
        match Progress::read(entries).filter(|progress| progress.digest == digest) {
            Some(Progress { left, .. }) => (!left.is_empty()).then_some(Self::Again(left)),
            None if entries.get(DIGEST).is_some_and(|applied| applied == digest) => Some(Self::OnlyClaims),
            None => Some(Self::All),
        }
    }

    fn includes(&self, change: &Change) -> bool {
        match self {
            Self::All => true,
            // A client may have created a topic whose creation has failed here.
            Self::Again(left) => {
                let mut keys = change.key_of_creation().into_iter().chain([change.key()]);
                keys.any(|key| left.contains(&fingerprint(&key)))
            }
            Self::OnlyClaims => false,
        }
    }
}

/// What a controller knows from its earlier rounds.
#[derive(Default)]
struct ApplyState {
    /// The files of the last round, and their digest.
    files: Option<(Files, String)>,
    /// The progress that etcd has not taken. Without it, all files would be applied again.
    unsaved: Option<Progress>,
}

/// Watches the folder and applies its changes until `stop`.
pub async fn follow(broker: Arc<Broker>, folder: PathBuf, stop: CancellationToken) {
    // This runs on its own thread, because reading files and hashing many passwords would delay elections.
    let runtime = tokio::runtime::Handle::current();
    let follow = move || runtime.block_on(stop.run_until_cancelled(rounds(&broker, &folder)));
    // A panic is logged already.
    let _ = task::spawn_blocking(follow).await;
}

async fn rounds(broker: &Arc<Broker>, folder: &Path) {
    let mut known = ApplyState::default();
    let mut failures = 0;
    loop {
        let applied = if broker.cx.is_acting_controller() {
            round(broker, folder, &mut known).await
        } else {
            known.unsaved = None;
            Ok(())
        };

        failures = if applied.is_ok() { 0 } else { failures + 1 };
        broker
            .cx
            .health
            .set(ProblemKind::ResourcesNotApplied, applied.err().map(|left| left.problem(folder)));
        tokio::time::sleep(BACKOFF.after(failures).max(PAUSE)).await;
    }
}

async fn round(broker: &Arc<Broker>, folder: &Path, known: &mut ApplyState) -> Result<(), NotApplied> {
    let mut files = Files::default();
    files.add_path(folder);
    if let Some(first) = files.errors.first() {
        return Err(NotApplied { count: files.errors.len(), first_cause: first.to_string() });
    }

    known.files.take_if(|(known, _)| *known != files);
    let image = broker.image();
    let (files, digest) = known.files.get_or_insert_with(|| {
        let digest = digest(&files, &image.cluster_id);
        (files, digest)
    });
    let failed = |error: &dyn std::fmt::Display| NotApplied { count: 1, first_cause: error.to_string() };
    let saved = entries(&image, &ConfigEntity::Applied(Applied::Progress));
    if saved.is_empty() && files.documents == 0 {
        return Ok(());
    }

    let newest = known.unsaved.as_ref().map_or_else(|| saved.clone(), Progress::entries);
    let mut left = Ok(());
    if let Some(work) = Work::of(digest, &newest) {
        if work == Work::All {
            // ORDER: if the controller ends half-way through these files and the earlier ones come back, they
            // must be applied again.
            save(broker, Configs::new()).await.map_err(|error| failed(&error))?;
            known.unsaved = None;
        }
        let plan = apply(broker, files, &work).await.map_err(|error| failed(&error))?;
        known.unsaved = Some(Progress {
            digest: digest.clone(),
            left: plan.left().map(|change| fingerprint(&change.key())).collect(),
        });
        left = report(folder, files, &plan, &work);
    }

    if let Some(progress) = &known.unsaved {
        save(broker, progress.entries()).await.map_err(|error| failed(&error))?;
        known.unsaved = None;
    }
    left
}

async fn save(broker: &Broker, entries: Configs) -> Result<(), MetadataError> {
    broker
        .cx
        .edit_config(ConfigEntity::Applied(Applied::Progress), move |saved| saved.clone_from(&entries))
        .await
}

/// Logs what a round has done, and returns what has failed.
fn report(folder: &Path, files: &Files, plan: &Plan, work: &Work) -> Result<(), NotApplied> {
    let folder = folder.display();
    if *work == Work::All {
        files.notes().chain(plan.notes.iter().cloned()).for_each(|note| info!(%folder, "{note}"));
        plan.warnings.iter().for_each(|warning| warn!(%folder, "{warning}"));
    }
    if let Some(first) = plan.left().next() {
        let first_cause = format!("{first}: {}", first.error.as_deref().unwrap_or_default());
        return Err(NotApplied { count: plan.left().count(), first_cause });
    }
    info!(%folder, changes = plan.changes.len(), "the files are applied");
    Ok(())
}

async fn apply(broker: &Arc<Broker>, files: &Files, work: &Work) -> Outcome<Plan> {
    let mut peer = in_process::connect(broker, OWNER, TIMEOUT).await?;
    let wanted = &files.wanted;
    // What the files no longer list is found once, and needs the whole cluster.
    let is_first = !matches!(work, Work::Again(_));
    let mut present = Current::read(&mut peer, (!is_first).then_some(wanted)).await?;
    let settings = configs::describe_one(&mut peer, &Resource::Broker(broker.id().get()), None).await?;
    present.defaults = Defaults::of(&settings);
    compare_passwords(broker, files, &mut present);
    let owners = stored::read(&mut peer).await?;
    let mut plan = Plan::new(wanted, &present, None);
    plan.keep_what_others_list(OWNER, &owners);
    plan.changes.retain(|change| work.includes(change));
    spare_records(broker, &mut plan).await?;
    for setting in owners.omitted_settings(OWNER, wanted, &present) {
        plan.warnings
            .push(format!("{setting} stays although the files omit it: the controller never prunes"));
    }
    stored::take_over_earlier_lists(&mut peer, &owners).await?;
    if is_first {
        stored::write(&mut peer, &owners.before(OWNER, wanted, &present, &plan, true)).await?;
    }
    // The handlers log each change.
    apply_plan(&mut peer, &mut plan, &present, OWNER, Some(&owners), |_: &Change| {}).await;
    Ok(plan)
}

/// Leaves the topics alone about which `ketcd apply` would ask, because nobody can answer here.
async fn spare_records(broker: &Arc<Broker>, plan: &mut Plan) -> Outcome {
    let own = InProcess { broker: Arc::clone(broker), client_id: OWNER };
    let mut cluster = Cluster::of_broker(Box::new(own), TIMEOUT).await?;
    let omissions = retention::omissions(&mut cluster, &plan.settings()).await?;
    let reason = |omission: &Omission| {
        let why =
            format!("{omission}. The topic is left as it is until its file has the value that you want");
        (omission.topic.clone(), why)
    };
    plan.leave_topics_alone(&omissions.iter().map(reason).collect());
    Ok(())
}

fn compare_passwords(broker: &Broker, files: &Files, present: &mut Current) {
    let image = broker.image();
    for (user, password) in files.wanted.passwords() {
        let accepts = |hash| {
            users::verifier(&image, hash, user).is_some_and(|verifier| verifier.accepts(hash, password))
        };
        present.has_password.insert(user.clone(), Hash::ALL.into_iter().all(accepts));
    }
}

/// Hashes a [`Change::key`] into eight characters, so that the hashes of 100,000 changes fit into one etcd
/// value.
fn fingerprint(key: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, key.as_bytes());
    STANDARD.encode(digest).chars().take(8).collect()
}

/// The digest of the files. It covers passwords, so it is hashed as slowly as their credentials, to make
/// guessing as hard.
fn digest(files: &Files, cluster_id: &str) -> String {
    let passwords = files.wanted.passwords().map(|(_, password)| password.reveal());
    let content: Vec<&str> = files.texts.iter().map(String::as_str).chain(passwords).collect();
    STANDARD.encode(Hash::Sha256.salted(&content.join("\0"), cluster_id.as_bytes(), ITERATIONS))
}

#[cfg(test)]
mod tests {
    use ketcd_resources::current::CurrentTopic;

    use super::*;

    fn saved(left: &[&str]) -> Configs {
        Progress { digest: "one".to_owned(), left: left.iter().map(|it| (*it).to_owned()).collect() }
            .entries()
    }

    #[test]
    fn same_files_need_only_what_has_failed_and_other_files_need_everything() {
        assert_eq!(Work::of("one", &saved(&[])), None);
        assert_eq!(
            Work::of("one", &saved(&["a", "b"])),
            Some(Work::Again(["a", "b"].map(str::to_owned).into()))
        );
        assert_eq!(Work::of("two", &saved(&["a"])), Some(Work::All));
        assert_eq!(Work::of("one", &Configs::new()), Some(Work::All));
    }

    #[test]
    fn topic_that_a_client_has_created_after_the_failure_is_altered() {
        let mut files = Files::default();
        files.add_text(
            "f",
            Path::new("."),
            "{kind: KafkaTopic, metadata: {name: t}, spec: {partitions: 2}}".to_owned(),
        );
        let mut present = Current::default();
        let changes = |present: &Current| Plan::new(&files.wanted, present, None).changes;
        let again = Work::Again([fingerprint(&changes(&present)[0].key())].into());
        present.topics.insert(
            "t".to_owned(),
            CurrentTopic { replicas: [(0, vec![1])].into(), ..CurrentTopic::default() },
        );
        assert!(again.includes(&changes(&present)[0]));
    }

    #[test]
    fn files_that_another_version_has_applied_are_not_applied_again() {
        let earlier = Configs::from([("digest".to_owned(), "one".to_owned())]);
        assert_eq!(Work::of("one", &earlier), Some(Work::OnlyClaims));
        assert_eq!(saved(&[])["digest"], "one");
        assert!(!saved(&["a"]).contains_key("digest"));
    }
}
