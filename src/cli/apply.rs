//! `ketcd apply` and `ketcd export`: topics, users, ACLs and quotas as files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ketcd_client::requests::AdminError;
use ketcd_client::requests::configs::Resource;
use ketcd_operations::topic::retention;
use ketcd_operations::topic::usage::UsageQuery;
use ketcd_resources::current::{Current, Defaults};
use ketcd_resources::files::{FileError, Files};
use ketcd_resources::owners::{Owners, stored};
use ketcd_resources::plan::{Change, Plan};
use ketcd_resources::{Desired, changes, export};

use crate::prelude::*;
use crate::terminal::input::stdin_text;
use crate::topic::delete::size_line;
use crate::topic::tiers::mention_bucket;

/// Options of `ketcd apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd apply -f kafka/ --dry-run       # exit code 3: the cluster differs
  ketcd apply -f topics.yaml -f users.yaml
  ketcd apply -f kafka/ --prune --owner billing

Documents are Strimzi's KafkaTopic and KafkaUser, and ClusterSettings; ketcd export shows them. \
A password is in the file USER.password beside the manifest. \
Entries of a topic's config and of a user's acls and quotas are removed if the files do not list them.")]
pub struct ApplyArgs {
    /// File, folder with *.yaml, *.yml and *.json, or - for stdin (repeatable)
    #[arg(short = 'f', long = "file", visible_alias = "filename", value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Only print the changes, and ask the cluster whether it would refuse one
    #[arg(long)]
    dry_run: bool,
    /// Delete the resources of this owner that no owner's files list any more; Apache Kafka does not support
    /// this
    #[arg(long)]
    prune: bool,
    /// Name of the owner of these files, for --prune
    #[arg(
        long,
        value_name = "NAME",
        default_value = "default",
        value_parser = clap::builder::NonEmptyStringValueParser::new()
    )]
    owner: String,
    /// Set the passwords of existing users without comparing them
    #[arg(long)]
    set_passwords: bool,
    /// Do not ask before --prune deletes, or before an omitted setting puts records at risk
    #[arg(short = 'y', long)]
    yes: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd export`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd export > cluster.yaml
  ketcd export -b old:9092 | ketcd apply -f - -b new:9092

Notes on stderr say what is left out, such as internal topics and passwords.")]
pub struct ExportArgs {
    /// Leave out the topics, for a cluster that gets them from `ketcd mirror run`
    #[arg(long)]
    no_topics: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs `ketcd apply`.
pub async fn apply(args: ApplyArgs) -> Outcome {
    let files = read(&args.paths)?;
    let wanted = &files.wanted;
    let mut cluster = connect(&args.common.connect).await?;
    // Also without --prune, the files may remove settings and ACLs.
    if !args.dry_run {
        check_before_deleting(&args.common.connect, &mut cluster).await?;
    }
    let mut notes: Vec<String> = files.notes().collect();
    let present = read_cluster(&mut cluster, wanted, &args).await?;
    let mut owners = match stored::read(&mut cluster.first).await {
        Ok(owners) => Some(owners),
        Err(error) => without_owners(error, args.prune, &mut notes).map(|()| None)?,
    };
    let pruned_for = match &owners {
        Some(owners) if args.prune => Some((args.owner.as_str(), owners)),
        _ => None,
    };
    let mut plan = Plan::new(wanted, &present, pruned_for);
    owners.iter().for_each(|owners| plan.keep_what_others_list(&args.owner, owners));
    plan.notes.splice(..0, notes);
    let omissions = retention::omissions(&mut cluster, &plan.settings()).await?;
    plan.warnings.extend(omissions.iter().map(ToString::to_string));
    // Notes and warnings are printed first, so that the user can still decline.
    plan.notes.iter().for_each(|text| remark("note", text));
    plan.warnings.iter().for_each(|text| remark("warning", text));
    let printed_notes = plan.notes.len();
    print_pruned(&mut cluster, &plan, &present).await;
    let show = |change: &Change| show(change, args.common.output.format);
    if args.dry_run {
        changes::validate(&mut cluster.first, &mut plan, &present).await?;
        plan.changes.iter().for_each(show);
    } else {
        if !omissions.is_empty() {
            confirm_omissions(args.yes, omissions.len())?;
        }
        if plan.changes.iter().any(|change| change.is_pruned) {
            confirm(args.yes, "delete these, and all records of the topics among them")?;
        }
        if let Some(known) = &owners
            && let Err(error) = store_claims(&mut cluster, known, wanted, &present, &plan, &args).await
        {
            without_owners(error, false, &mut plan.notes)?;
            owners = None;
        }
        changes::apply_plan(&mut cluster.first, &mut plan, &present, &args.owner, owners.as_ref(), show)
            .await;
    }
    plan.notes.iter().skip(printed_notes).for_each(|text| remark("note", text));
    args.common.output.print(&plan, |_| Screen::default())?;
    summary(&plan, args.dry_run)
}

fn confirm_omissions(yes: bool, topics: usize) -> Outcome {
    let what = format!("remove the omitted settings, which may delete records of {}", count(topics, "topic"));
    confirm(yes, &what).map_err(|error| error.help("to keep a setting, write it into the files"))
}

async fn read_cluster(cluster: &mut Cluster, wanted: &Desired, args: &ApplyArgs) -> Outcome<Current> {
    let mut present = Current::read(&mut cluster.first, (!args.prune).then_some(wanted)).await?;
    compare_passwords(cluster, wanted, &mut present, args.set_passwords).await?;
    // They are needed only for a warning, so a user who may not read them gets no error.
    if !wanted.topics.is_empty()
        && let Some(broker) = present.brokers.first()
        && let Ok(values) = cluster.describe_configs(&Resource::Broker(broker.id)).await
    {
        present.defaults = Defaults::of(&values);
    }
    Ok(present)
}

/// Stores what the files list, before anything changes.
async fn store_claims(
    cluster: &mut Cluster,
    owners: &Owners,
    wanted: &Desired,
    present: &Current,
    plan: &Plan,
    args: &ApplyArgs,
) -> Result<(), AdminError> {
    stored::take_over_earlier_lists(&mut cluster.first, owners).await?;
    stored::write(&mut cluster.first, &owners.before(&args.owner, wanted, present, plan, args.prune)).await
}

/// Prints what `--prune` deletes, topics with their partitions and size.
async fn print_pruned(cluster: &mut Cluster, plan: &Plan, present: &Current) {
    let pruned: Vec<&Change> = plan.changes.iter().filter(|change| change.is_pruned).collect();
    if pruned.is_empty() {
        return;
    }

    let names: BTreeSet<&str> = pruned.iter().filter_map(|change| change.deleted_topic()).collect();
    let mut topics = Vec::new();
    if !names.is_empty() {
        topics = cluster.all_topics().await.map(|all| all.topics.clone()).unwrap_or_default();
        topics.retain(|topic| names.contains(name_of(topic).as_str()));
    }
    let query = UsageQuery { size: !names.is_empty(), rate: None };
    let sizes = query.measure(cluster, &topics).await.unwrap_or_default();

    message!("the files no longer list:");
    for change in pruned {
        let Some(name) = change.deleted_topic() else {
            message!("  {change}");
            continue;
        };
        let partitions = present.topics.get(name).map_or(0, |topic| topic.replicas.len());
        message!("  {}", size_line(&change.to_string(), partitions, sizes.of(name, None).size_bytes));
    }
    mention_bucket(cluster, &topics).await;
}

fn remark(label: &str, text: &str) {
    message!("{label}: {text}");
}

/// Reads all files, and prints all their errors.
fn read(paths: &[PathBuf]) -> Outcome<Files> {
    let mut files = Files::default();
    for path in paths {
        if path.as_os_str() == "-" {
            let text = stdin_text().map_err(|error| Error::cannot_read(Path::new("stdin"), &error))?;
            files.add_text("stdin", Path::new("."), text);
        } else {
            files.add_path(path);
        }
    }
    if !files.errors.is_empty() {
        for FileError { place, cause } in &files.errors {
            print_error(&Error::failure(cause).at(place));
        }
        return Err(Error::failure(format!(
            "{} in the files: nothing was changed",
            count(files.errors.len(), "error")
        )));
    }
    if files.documents == 0 {
        // With --prune, a wrong path would delete everything.
        let error = Error::failure("there is no KafkaTopic, KafkaUser or ClusterSettings in the files");
        return Err(files
            .notes()
            .fold(error, Error::help)
            .help("to apply an empty set of resources, write only: kind: ClusterSettings"));
    }
    Ok(files)
}

/// Continues without the stored owners, unless `--prune` needs them.
fn without_owners(error: AdminError, prunes: bool, notes: &mut Vec<String>) -> Outcome {
    match (error.is(ErrorCode::InvalidRequest), prunes) {
        (true, true) => Err(Error::failure(
            "--prune is refused: this broker does not record which resources ketcd apply has created",
        )
        .help(
            "Apache Kafka never does: delete with ketcd topic delete, ketcd user delete and ketcd acl delete",
        )),
        (true, false) => Ok(()),
        (false, false) if error.is(ErrorCode::ClusterAuthorizationFailed) => {
            notes.push(
                "the owner of these resources is not recorded for --prune: that needs the DescribeConfigs \
                 and AlterConfigs permissions on the cluster"
                    .to_owned(),
            );
            Ok(())
        }
        (false, _) => Err(error.into()),
    }
}

async fn compare_passwords(
    cluster: &Cluster,
    wanted: &Desired,
    present: &mut Current,
    sets_all: bool,
) -> Outcome {
    for (user, password) in wanted.passwords() {
        let Some(hashes) = present.users.get(user) else { continue };
        let has_it = if sets_all { Some(false) } else { cluster.accepts(user, password, hashes).await? };
        present.has_password.extend(has_it.map(|has_it| (user.clone(), has_it)));
    }
    Ok(())
}

fn show(change: &Change, format: Format) {
    if change.error.is_none() && format != Format::Json {
        // A closed stdout does not stop the changes half-way.
        let _ = output::line(change);
    }
}

fn summary(plan: &Plan, dry_run: bool) -> Outcome {
    let all = count(plan.changes.len(), "change");
    let left = plan.left().count();
    if left > 0 {
        let lines = plan.left().flat_map(|change| {
            let why = change.error.as_deref().unwrap_or_default();
            [change.to_string(), format!("    {why}")]
        });
        let verb = if dry_run { "cannot be made" } else { "not made" };
        return Err(Error { details: lines.collect(), ..Error::failure(format!("{left} of {all} {verb}:")) });
    }
    match (plan.changes.is_empty(), dry_run) {
        (true, _) => message!("no changes"),
        (false, false) => message!("made {all}"),
        (false, true) => {
            message!("dry run: {all} would be made");
            return Err(Error::reported(ErrorKind::Differs));
        }
    }
    Ok(())
}

/// Runs `ketcd export`.
pub async fn export(args: ExportArgs) -> Outcome {
    let mut present = Current::read(&mut connect(&args.connect).await?.first, None).await?;
    if args.no_topics {
        present.topics.clear();
    }

    export::left_out(&present).iter().for_each(|what| remark("note", &format!("left out: {what}")));
    let text = export::export(present).map_err(|why| Error::new(ErrorKind::Internal, why))?;
    if text.is_empty() {
        message!("the cluster has no topics, users, ACLs or quotas");
    }
    output::file(&text)
}
