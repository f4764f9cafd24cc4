//! The controller applies the folder `resources.path` when its files differ from those that were applied last. What an operator has
//! changed since stays until then, also under a new controller. Nothing is pruned.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::admin::AdminError;
use crate::broker::configs::entries;
use crate::broker::problems::Kind;
use crate::broker::{Broker, users};
use crate::handlers::own;
use crate::metadata::image::ConfigEntity;
use crate::resources::changes::carry_out;
use crate::resources::files::Files;
use crate::resources::plan::{Change, Plan};
use crate::resources::present::{self, Present};
use crate::security::scram::{Hash, ITERATIONS};

/// For `ketcd apply --prune --owner`, and in the audit trail.
const OWNER: &str = "resources.path";
/// The entry with the digest of the files that were applied last. Its owner has no name, so that no client can read it.
const DIGEST: &str = "digest";
/// Interval between two readings of the folder, and the longest one while changes fail.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// Time limit of each change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How many things are wrong, and the first of them.
type Failure = (usize, String);

/// Follows the folder until `stop`.
pub async fn follow(broker: Arc<Broker>, folder: PathBuf, stop: CancellationToken) {
    // On a thread of its own: files and the hashes of many passwords would hold up elections.
    let runtime = tokio::runtime::Handle::current();
    let follow = move || runtime.block_on(stop.run_until_cancelled(rounds(&broker, &folder)));
    // A panic is logged already.
    let _ = tokio::task::spawn_blocking(follow).await;
}

async fn rounds(broker: &Arc<Broker>, folder: &Path) {
    let (mut known, mut pause) = (None, PAUSE);
    loop {
        let applied =
            if broker.is_acting_controller() { round(broker, folder, &mut known).await } else { Ok(()) };
        pause = if applied.is_ok() { PAUSE } else { PAUSE_MAX.min(pause * 2) };
        let problem = applied.err().map(|(count, first)| {
            let folder = folder.display();
            (count, format!("the files in {folder} are not applied completely: {first}; ketcd apply -f {folder} --dry-run shows all"))
        });
        broker.set_problem(Kind::ResourcesNotApplied, problem);
        tokio::time::sleep(pause).await;
    }
}

/// `known`: the files of the last round, and their digest.
async fn round(
    broker: &Arc<Broker>,
    folder: &Path,
    known: &mut Option<(Files, String)>,
) -> Result<(), Failure> {
    let mut files = Files::default();
    files.add_path(folder);
    if let Some(first) = files.errors.first() {
        return Err((files.errors.len(), first.to_string()));
    }
    known.take_if(|(known, _)| *known != files);
    let image = broker.image();
    let (files, digest) = known.get_or_insert_with(|| {
        let digest = digest(&files, &image.cluster_id);
        (files, digest)
    });
    let entity = ConfigEntity::Applied(String::new());
    let applied = entries(&image, &entity).get(DIGEST);
    if applied == Some(digest) || applied.is_none() && files.documents == 0 {
        return Ok(());
    }
    let failed = |error: &dyn std::fmt::Display| (1, error.to_string());
    // ORDER: if these files fail half-way and the earlier ones come back, they must be applied again.
    broker.edit_config(entity.clone(), |entries| entries.clear()).await.map_err(|error| failed(&error))?;
    let plan = apply(broker, files).await.map_err(|error| failed(&error))?;
    if let Some(first) = plan.left().next() {
        return Err((
            plan.left().count(),
            format!("{first}: {}", first.error.as_deref().unwrap_or_default()),
        ));
    }
    files.notes().chain(plan.notes).for_each(|note| info!(folder = %folder.display(), "{note}"));
    info!(folder = %folder.display(), changes = plan.changes.len(), "the files are applied");
    let digest = digest.clone();
    let store =
        broker.edit_config(entity, move |entries| drop(entries.insert(DIGEST.to_owned(), digest.clone())));
    store.await.map_err(|error| failed(&error))
}

async fn apply(broker: &Arc<Broker>, files: &Files) -> Result<Plan, AdminError> {
    let mut peer = own::connect(broker, OWNER, TIMEOUT).await?;
    let made = present::made(&mut peer, OWNER).await?;
    let mut present = Present::read(&mut peer, Some(&files.wanted)).await?;
    let image = broker.image();
    for (user, password) in files.wanted.passwords() {
        let accepts = |hash| {
            users::verifier(&image, hash, user).is_some_and(|verifier| verifier.accepts(hash, password))
        };
        present.has_password.insert(user.clone(), Hash::ALL.into_iter().all(accepts));
    }
    let mut plan = Plan::new(&files.wanted, &present);
    // The handlers log each change.
    carry_out(&mut peer, &mut plan, (OWNER, Some(&made)), |_: &Change| {}).await;
    Ok(plan)
}

/// It covers the passwords, so it is as slow to guess as their credentials.
fn digest(files: &Files, cluster_id: &str) -> String {
    let passwords = files.wanted.passwords().map(|(_, password)| password.reveal());
    let content: Vec<&str> = files.texts.iter().map(String::as_str).chain(passwords).collect();
    STANDARD.encode(Hash::Sha256.salted(&content.join("\0"), cluster_id.as_bytes(), ITERATIONS))
}
