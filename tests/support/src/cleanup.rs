//! Removes the processes, mounts and directories of the harness, however the test program ends: statics are
//! never dropped, and Ctrl-C drops nothing.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

use tempfile::TempDir;

const PREFIX: &str = "ketcd-test-";

/// Its arguments are the process group and the two folders. A process that was just killed may still create a
/// file.
const WATCHER: &str = r#"
read -r _
kill -9 "-$1"
awk -v folder="$2/" 'index($2, folder) == 1 { print $2 }' /proc/self/mounts | sort -r | while read -r disk; do
    fsfreeze --unfreeze "$disk"
    umount --lazy "$disk"
done
rm -rf --one-file-system -- "$2" "$3" || { sleep 1; rm -rf --one-file-system -- "$2" "$3"; }
"#;

/// Both children wait for the end of their input, which is the end of this process.
struct Cleanup {
    /// Leads the process group of all programs that the tests start.
    leader: Child,
    /// Kills that group and removes the folders.
    _watcher: Child,
    folder: PathBuf,
    folder_in_memory: PathBuf,
}

static CLEANUP: LazyLock<Cleanup> = LazyLock::new(|| {
    let folder = TempDir::with_prefix(PREFIX).expect("a temporary directory").keep();
    let folder_in_memory =
        TempDir::with_prefix_in(PREFIX, "/dev/shm").map_or_else(|_| folder.clone(), TempDir::keep);
    let leader = shell("read -r _").spawn().expect("a shell");
    let watcher = shell(WATCHER)
        .arg(leader.id().to_string())
        .args([&folder, &folder_in_memory])
        .spawn()
        .expect("a shell");
    Cleanup { leader, _watcher: watcher, folder, folder_in_memory }
});

/// A shell in a process group of its own, which Ctrl-C does not reach.
fn shell(script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "ketcd-test-cleanup"]).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    shell
}

/// The process group that is killed when the test program ends.
pub fn process_group() -> i32 {
    CLEANUP.leader.id().cast_signed()
}

/// A new directory that is removed with its owner, or at the latest when the test program ends.
pub fn directory() -> TempDir {
    TempDir::with_prefix_in("", &CLEANUP.folder).expect("a temporary directory")
}

/// A [`directory`] in memory, if the machine has such a file system: for tests that write and sync a few
/// small files very often.
pub fn directory_in_memory() -> TempDir {
    TempDir::with_prefix_in("", &CLEANUP.folder_in_memory).expect("a temporary directory")
}

/// A command whose process is killed when the test program ends. It lacks the `KETCD_` and `KAFKA_` variables
/// of the test run, which a broker would read as settings.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if ["KETCD_", "KAFKA_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.process_group(process_group());
    command
}
