//! `ketcd meta`: the cluster's keys in etcd: print, copy, back up, restore. Needs etcd, not a broker.

pub mod backup;
pub mod etcd;
pub mod join;
mod restore;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::types::Clock;
use ketcd_embedded_etcd::{self as embedded_etcd, EmbeddedEtcd, EmbeddedOptions};
use ketcd_log::adopt::is_unfinished;
use ketcd_metadata::copy::{self, Copied, Purpose};
use ketcd_metadata::inspect::{Entry, StoredCluster};
use ketcd_metadata::keys::Keys;
use ketcd_metadata::{ConnectionOptions, MetadataError};
use ketcd_records::output::{json_line, text_line};

use self::etcd::EtcdArgs;
use super::prelude::*;

commands! {
    /// The commands of `ketcd meta`.
    MetaCommand {
        /// Print the keys of a cluster
        Get(GetArgs) => get,
        /// Print changes of the keys of a cluster as they happen
        Watch(WatchArgs) => watch,
        /// Copy the metadata of a stopped broker from its embedded etcd to etcd servers
        Copy(CopyArgs) => copy,
        /// Write the metadata of a cluster into a file, once or regularly
        Backup(backup::BackupArgs) => backup::backup,
        /// Restore the metadata in etcd from the brokers' metadata copies, a backup, or the bucket
        Restore(restore::RestoreArgs) => restore::restore,
        /// Write the configuration of an etcd member before it starts; a member that has lost its data is
        /// added to the etcd cluster again
        Join(join::JoinArgs) => join::run,
    }
}

/// Options of `ketcd meta get`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta get
  ketcd meta get topics/ -o json
  ketcd meta get --etcd http://etcd-0:2379,http://etcd-1:2379 --cluster prod brokers/")]
pub struct GetArgs {
    /// Only keys that contain this text after the prefix
    #[arg(value_name = "TEXT", default_value = "")]
    filter: String,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `ketcd meta watch`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta watch
  ketcd meta watch --from 1200
  ketcd meta watch --cluster prod --etcd http://etcd-0:2379 -o json")]
pub struct WatchArgs {
    /// Start with the changes after this revision instead of now
    #[arg(long, value_name = "REVISION")]
    from: Option<i64>,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `ketcd meta copy`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd meta copy --data ./ketcd-data --etcd http://etcd-0:2379 --cluster prod
  ketcd meta copy --data /var/lib/ketcd --etcd https://etcd:2379 --ca /etc/etcd/ca.pem

Stop the broker first. Then start it on the same data, with etcd.endpoints and cluster.name as in this \
command. It keeps its topics, records and groups, and other brokers can join. The file of the embedded etcd \
remains as metadata.copied.redb.")]
pub struct CopyArgs {
    /// Directory of `ketcd dev`, or the first of log.dirs of a broker with etcd.endpoints=embedded
    #[arg(long, value_name = "DIR", env = "KETCD_DATA", default_value = "./ketcd-data")]
    data: PathBuf,
    /// Succeed even if the directory has no embedded etcd, or if its metadata was copied before; this is for
    /// init containers
    #[arg(long)]
    if_exists: bool,
    /// Prefix of the keys in the embedded etcd, if it is not /ketcd/NAME
    #[arg(long, value_name = "PREFIX")]
    from_prefix: Option<String>,
    #[command(flatten)]
    etcd: EtcdArgs,
}

async fn get(args: GetArgs) -> Outcome {
    let stored = args.etcd.stored()?;
    let (entries, revision) = stored.list(&args.filter).await.map_err(|error| args.etcd.error(&error))?;
    if entries.is_empty() {
        args.etcd.check_cluster(&stored).await?;
    }
    let prefix = args.etcd.keys().prefix().to_owned();
    let table = Table::new(&["KEY", "REVISION", "VALUE"]).wide(&["CREATED", "KIND"]);
    args.output.list(&entries, table, |it| {
        let key = it.key.strip_prefix(&prefix).unwrap_or(&it.key);
        json!([key, it.mod_revision, value(it), it.create_revision, it.kind])
    })?;
    if matches!(args.output.format, Format::Table | Format::Wide) {
        message!("{} under {prefix} at revision {revision}", count(entries.len(), "key"));
    }
    Ok(())
}

async fn watch(args: WatchArgs) -> Outcome {
    let stored = args.etcd.stored()?;
    args.etcd.check_cluster(&stored).await?;
    let report = |error: MetadataError| args.etcd.error(&error);
    let from = match args.from {
        Some(revision) => revision.saturating_add(1),
        None => stored.list("").await.map_err(report)?.1 + 1,
    };
    let mut changes = stored.watch(from).await.map_err(report)?;
    let prefix = args.etcd.keys().prefix().to_owned();
    message!("watching {prefix} from revision {from}; Ctrl-C ends");
    loop {
        let entries = changes.next().await.map_err(report)?;
        let mut out = output::stdout();
        for entry in &entries {
            if args.output.format == Format::Json {
                json_line(entry, &mut out)?;
            } else {
                let key = entry.key.strip_prefix(&prefix).unwrap_or(&entry.key);
                text_line(format!("{}  {key}  {}", entry.mod_revision, value(entry)), &mut out)?;
            }
        }
        out.flush()?;
    }
}

async fn copy(args: CopyArgs) -> Outcome {
    if is_unfinished(&args.data) {
        return Err(Error::failure("`ketcd adopt` did not finish this directory")
            .at(args.data.display())
            .help("run it again"));
    }

    let [unfinished, own, copied] =
        [embedded_etcd::COPYING_FILE_NAME, embedded_etcd::FILE_NAME, embedded_etcd::COPIED_FILE_NAME]
            .map(|name| args.data.join(name));
    let is_new = read::exists(&unfinished) || read::exists(&own);
    if args.if_exists && !is_new {
        message!("{} has no embedded etcd to copy", args.data.display());
        return Ok(());
    }
    // The last store can be copied again, if the first copy did not help.
    let Some(file) = [&unfinished, &own, &copied].into_iter().find(|file| read::exists(file)) else {
        return Err(Error::failure("there is no embedded etcd")
            .at(own.display())
            .help("name the directory of `ketcd dev`, or the first of the broker's log.dirs: --data DIR"));
    };
    let place = file.display().to_string();
    let options = EmbeddedOptions { path: Some(file.clone()), ..EmbeddedOptions::default() };
    let store = EmbeddedEtcd::start(options).await.map_err(|error| {
        let built = Error::failure(format!("{:#}", anyhow::Error::new(error))).at(&place);
        built.help("stop the broker first: what it changed meanwhile would be lost")
    })?;
    let rename = |from: &Path, to: &Path| {
        let failed = |error| {
            Error::failure(format!("cannot rename the file of the embedded etcd: {error}")).at(&place)
        };
        if from == to { Ok(()) } else { small_file::rename(from, to).map_err(failed) }
    };
    rename(file, &unfinished)?;
    let result = copy_from(&store, &args).await;
    store.shutdown().await;
    let Copied { cluster_id, keys, revision } = match result {
        Ok(done) => done,
        Err(error) => {
            rename(&unfinished, if file == &copied { &copied } else { &own })?;
            return Err(error);
        }
    };
    rename(&unfinished, &copied)?;
    let to = format!("{} at {}", args.etcd.keys().prefix(), args.etcd.endpoints());
    match keys {
        Some(keys) => {
            message!("cluster {cluster_id}: {} copied to {to}, revision {revision}", count(keys, "key"));
        }
        None => message!("cluster {cluster_id} is under {to} already: nothing was changed"),
    }
    Ok(())
}

async fn copy_from(store: &EmbeddedEtcd, args: &CopyArgs) -> Outcome<Copied> {
    let report = |error: MetadataError| args.etcd.error(&error);
    let connection = || ConnectionOptions::new(vec![store.endpoint()]);
    let from = match &args.from_prefix {
        Some(prefix) => Keys::under(prefix),
        None => {
            let stored = StoredCluster::new(connection(), Keys::under("")).map_err(report)?;
            match stored.clusters().await.map_err(report)?.as_slice() {
                [name] => Keys::of_cluster(name),
                names => {
                    let found = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
                    return Err(Error::failure(format!(
                        "clusters under /ketcd/ in the embedded etcd: {found}"
                    ))
                    .help("choose one: --from-prefix /ketcd/NAME"));
                }
            }
        }
    };
    let from = StoredCluster::new(connection(), from).map_err(report)?;
    let to = args.etcd.stored()?;
    let backup = copy::read(&from, Clock::system().now_ms()).await.map_err(report)?;
    copy::write(&to, &backup, Purpose::Move).await.map_err(|error| match error {
        MetadataError::AlreadyExists { .. } => report(error)
            .help(
                "nothing was copied: name an empty etcd with --etcd, or another cluster with --cluster, and \
                 start the brokers with that etcd.endpoints and cluster.name",
            )
            .help("keep the existing cluster's metadata and log directories as long as you need its records"),
        error => report(error),
    })
}

fn value(entry: &Entry) -> String {
    entry.value.as_ref().map_or_else(|| "(deleted)".to_owned(), ToString::to_string)
}
