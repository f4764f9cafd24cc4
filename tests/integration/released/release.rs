//! The files of a released version, and a broker that opens them.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::program::CommandOutput;
use harness::{Broker, TIMEOUT};
use tempfile::TempDir;

use super::interface::Interface;

const VERSIONS: &str = "tests/integration/released/versions";
/// The archive of the data directory.
pub const DATA: &str = "data.tar.gz";
/// The commands, options and settings of the program.
pub const COMMANDS: &str = "commands.txt";

/// A thousand years, for settings that cannot say "never".
pub const FOREVER_MS: &str = "31536000000000";

/// The settings of every broker that writes or opens a data directory. The small internal topics keep the
/// archives small.
const SETTINGS: &[&str] = &["offsets.retention.minutes=2147483647", "offsets.topic.num.partitions=1"];
const TRANSACTION_SETTINGS: &[&str] = &[
    "transaction.state.log.num.partitions=1",
    "transaction.remove.expired.transaction.cleanup.interval.ms=2147483647",
];
const SHARE_SETTINGS: &[&str] = &["share.coordinator.state.topic.num.partitions=1"];
const AUTHORIZER_SETTINGS: &[&str] = &[
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];
/// The token of the admin port, which ACLs close.
pub const ADMIN_TOKEN: &str = "sesame";

/// What not every release has.
#[derive(Debug, Clone, Copy)]
pub enum Feature {
    Transactions,
    Security,
    MetadataCopy,
    MetadataJournal,
    ShareGroups,
    Undelete,
    TieredStorage,
}

pub struct Release {
    /// The name of the release's folder, such as `0.5.0`.
    version: String,
}

impl Release {
    pub fn new(version: &str) -> Self {
        Self { version: version.to_owned() }
    }

    pub fn all() -> Vec<Self> {
        let folders = std::fs::read_dir(harness::repository(VERSIONS)).unwrap();
        let all: Vec<_> =
            folders.map(|folder| Self::new(folder.unwrap().file_name().to_str().unwrap())).collect();
        assert!(!all.is_empty(), "{VERSIONS} is empty");
        all
    }

    pub fn all_with(feature: Feature) -> Vec<Self> {
        let all: Vec<_> = Self::all().into_iter().filter(|release| release.has(feature)).collect();
        assert!(!all.is_empty(), "no release has {feature:?}");
        all
    }

    pub fn has(&self, feature: Feature) -> bool {
        let (subject, name) = match feature {
            Feature::Transactions => ("ketcd", "txn"),
            Feature::Security => ("ketcd", "acl"),
            Feature::MetadataCopy => ("ketcd meta", "restore"),
            Feature::ShareGroups => ("broker settings", "group.share.delivery.count.limit"),
            Feature::TieredStorage => ("broker settings", "remote.storage.url"),
            // The journal has no command and no setting. It was released together with this command.
            Feature::Undelete | Feature::MetadataJournal => ("ketcd topic", "undelete"),
        };
        Interface::read(&self.file(COMMANDS)).has(subject, name)
    }

    pub fn folder(&self) -> PathBuf {
        harness::repository(VERSIONS).join(&self.version)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder().join(name)
    }

    /// Unpacks an archive into a new directory.
    pub fn unpack(&self, archive: &str) -> TempDir {
        // The output of a test that fails ends with the release.
        eprintln!("{archive} of {}", self.version);
        let directory = harness::directory();
        let status =
            Command::new("tar").arg("-xzf").arg(self.file(archive)).arg("-C").arg(directory.path()).status();
        assert!(status.unwrap().success());
        directory
    }

    /// Writes an archive with these entries of a directory.
    pub fn pack(&self, archive: &str, directory: &Path, entries: &[&str]) {
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "-czf"]);
        assert!(
            tar.arg(self.file(archive)).arg("-C").arg(directory).args(entries).status().unwrap().success()
        );
    }

    /// A broker with the settings that the data directory of this release needs. It is not started yet.
    pub fn broker(&self, data: TempDir) -> Broker {
        let mut broker = Broker::dev_with_defaults(data.path(), &[]).with_long_limits().owning(data);
        broker.add_settings(SETTINGS);
        for (feature, settings) in [
            (Feature::Transactions, TRANSACTION_SETTINGS),
            (Feature::ShareGroups, SHARE_SETTINGS),
            (Feature::Security, AUTHORIZER_SETTINGS),
        ] {
            if self.has(feature) {
                broker.add_settings(settings);
            }
        }
        if self.has(Feature::Security) {
            broker.add_settings(&[format!("admin.token={ADMIN_TOKEN}")]);
        }
        broker
    }

    /// Starts the current program on a copy of the data directory.
    pub fn open(&self) -> Broker {
        let mut broker = self.broker(self.unpack(DATA));
        broker.add_settings(&[Broker::LONG_ETCD_REQUESTS]);
        broker.started()
    }
}

/// Runs a command of the current program, whose arguments have no blanks, against a broker.
pub fn run(broker: &Broker, command: &str) -> CommandOutput {
    run_with(broker, command, "")
}

/// [`run`] with `input` on stdin.
pub fn run_with(broker: &Broker, command: &str, input: &str) -> CommandOutput {
    let timeout = format!("--timeout={}s", TIMEOUT.as_secs());
    broker.run_with(&command.split(' ').chain([timeout.as_str()]).collect::<Vec<_>>(), input)
}
