//! Executes a plan, or lets the cluster validate it. A change that fails gets its error, and holds back those
//! that need it. The rest continue.

use ketcd_client::BrokerConn;
use ketcd_client::requests::{AdminError, Results};
use ketcd_protocol::error::ErrorCode;

use super::current::Current;
use super::owners::{Edits, Owners, stored};
use super::plan::{Change, Plan, alter_same_topic, hold_back_dependents};
use super::requests::{self, Element, elements, first_request};

/// Whether the remaining changes of a plan are still sent to the cluster.
#[derive(PartialEq)]
enum Progress {
    Sending,
    /// Each remaining change gets `why` as its error.
    GivenUp {
        why: String,
    },
}

impl Progress {
    fn given_up(error: &AdminError) -> Self {
        Self::GivenUp { why: format!("not tried, after: {error}") }
    }

    /// A broken connection ends the run, because each further request would wait for its whole timeout.
    fn after(error: &AdminError) -> Self {
        if matches!(error, AdminError::BrokerConn(_)) { Self::given_up(error) } else { Self::Sending }
    }
}

/// Makes the changes, and calls `done` after each. With `owners`, the claims of `owner` are stored after each
/// request.
pub async fn apply_plan(
    peer: &mut BrokerConn,
    plan: &mut Plan,
    present: &Current,
    owner: &str,
    owners: Option<&Owners>,
    mut done: impl FnMut(&Change),
) {
    let mut edits = Edits::new();
    let mut not_stored = None;
    let mut progress = match validate_topics(peer, plan, present).await {
        Ok(()) => Progress::Sending,
        Err(error) => Progress::given_up(&error),
    };
    let mut sent = 0;
    while let Some(changes) = first_request(plan.changes.split_at_mut(sent).1) {
        let errors_before = errors(changes);
        let failure = match &progress {
            Progress::GivenUp { why } => Some(why.clone()),
            Progress::Sending => send(peer, changes, owners.map(|_| owner)).await.err().map(|error| {
                progress = Progress::after(&error);
                error.to_string()
            }),
        };
        for change in changes.iter_mut() {
            change.error = change.error.take().or_else(|| failure.clone());
            if let Some(owners) = owners {
                owners.after(&mut edits, owner, change);
            }
        }
        if progress == Progress::Sending {
            // Edits that were not stored are sent again with the next ones.
            match stored::write(peer, &edits).await {
                Ok(()) => edits.clear(),
                Err(error) => {
                    progress = Progress::after(&error);
                    not_stored = Some(error);
                }
            }
        }
        changes.iter().for_each(&mut done);

        sent += changes.len();
        if progress == Progress::Sending && errors(changes) > errors_before {
            hold_back_dependents(&mut plan.changes, sent);
        }
    }
    if let Some(error) = not_stored
        && !edits.is_empty()
    {
        plan.notes.push(format!("--prune will not know of all these changes: {error}"));
    }
}

fn errors(changes: &[Change]) -> usize {
    changes.iter().filter(|change| change.error.is_some()).count()
}

/// Tries the changes of the topics that need several requests or come with new defaults, so that a refusal
/// comes before the first change.
async fn validate_topics(
    peer: &mut BrokerConn,
    plan: &mut Plan,
    present: &Current,
) -> Result<(), AdminError> {
    let changes_defaults = plan.changes.iter().any(Change::is_of_broker_config);
    let mut to_try = Vec::new();
    for of_topic in plan.changes.chunk_by_mut(alter_same_topic) {
        let comes_with_defaults = changes_defaults && of_topic.iter().any(Change::is_of_topic_config);
        let elements = elements(of_topic);
        if elements.len() > 1 || comes_with_defaults {
            to_try.extend(elements);
        }
    }
    // The order of validations does not matter, and neighbours share their requests.
    to_try.sort_by_key(|element| element.iter().any(Change::is_of_topic_config));

    for elements in requests::requests(&mut to_try) {
        let results = requests::validate(peer, elements, present).await?;
        refusals(elements, results).for_each(|(changes, error)| refuse(changes, &error));
    }
    excuse_by_looser_limits(&mut plan.changes);
    hold_back_dependents(&mut plan.changes, 0);
    Ok(())
}

/// Takes back the refusals by a limit that an earlier change of the plan loosens. A validation sees only the
/// old limit. Returns the number of such changes.
fn excuse_by_looser_limits(changes: &mut [Change]) -> usize {
    let loosened = changes.iter().filter(|change| change.error.is_none()).filter_map(Change::loosened_prefix);
    // Each refusal by a limit names its prefix like this.
    let names: Vec<String> = loosened.map(|prefix| format!("of prefix {prefix} ")).collect();
    let is_excused = |error: &mut String| names.iter().any(|name| error.contains(name));
    let of_topics = changes.iter_mut().filter(|change| change.loosened_prefix().is_none());
    of_topics.filter_map(|change| change.error.take_if(is_excused)).count()
}

/// The elements that a request's `results` refuse, each with its error.
fn refusals<'e>(
    elements: &'e mut [Element<'_>],
    results: Results,
) -> impl Iterator<Item = (&'e mut [Change], AdminError)> {
    elements.iter_mut().zip(results).filter_map(|(element, result)| Some((&mut **element, result.err()?)))
}

fn refuse(changes: &mut [Change], error: &AdminError) {
    for change in changes {
        change.error.get_or_insert_with(|| error.to_string());
    }
}

/// Gives the changes that the cluster would refuse their errors, and changes nothing.
pub async fn validate(peer: &mut BrokerConn, plan: &mut Plan, present: &Current) -> Result<(), AdminError> {
    let mut untried = 0;
    for elements in requests::requests(&mut elements(&mut plan.changes)) {
        let results = requests::validate(peer, elements, present).await?;
        for (changes, error) in refusals(elements, results) {
            // A user who may only read still learns whether the cluster differs.
            if is_unauthorized(&error) {
                untried += changes.len();
            } else {
                refuse(changes, &error);
            }
        }
    }
    let excused = excuse_by_looser_limits(&mut plan.changes);
    hold_back_dependents(&mut plan.changes, 0);

    if excused > 0 {
        plan.notes.push(format!("{excused} of the changes need a looser limit, and were not tried with it"));
    }
    if untried > 0 {
        plan.notes.push(format!("{untried} of the changes were not tried: this user may not make them"));
    }
    Ok(())
}

fn is_unauthorized(error: &AdminError) -> bool {
    error.is(ErrorCode::TopicAuthorizationFailed) || error.is(ErrorCode::ClusterAuthorizationFailed)
}

/// Gives an error to the removals of what another owner has listed since the plan was made. A person may take
/// long to confirm.
async fn keep_newly_listed(
    peer: &mut BrokerConn,
    changes: &mut [Change],
    owner: &str,
) -> Result<(), AdminError> {
    let removals = changes.iter_mut().filter(|change| change.is_pruned || change.removes_acl_or_quota());
    let removals = Vec::from_iter(removals.filter(|change| change.error.is_none()));
    let owners = stored::read_some(peer, &Vec::from_iter(removals.iter().map(|it| &*it.subject))).await?;
    for change in removals {
        let other = owners.other_listing(&change.subject, owner);
        change.error = other.map(|other| format!("the files of owner {other} list it now"));
    }
    Ok(())
}

/// Sends the changes of one request. `owner` is `None` if the cluster's owners cannot be read.
async fn send(peer: &mut BrokerConn, changes: &mut [Change], owner: Option<&str>) -> Result<(), AdminError> {
    if let Some(owner) = owner {
        keep_newly_listed(peer, changes, owner).await?;
    }
    let mut elements = elements(changes);
    let results = requests::send(peer, &mut elements).await?;
    refusals(&mut elements, results).for_each(|(changes, error)| refuse(changes, &error));
    Ok(())
}
