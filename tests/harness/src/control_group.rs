//! Limits the memory of a broker, as a container does.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::Broker;

/// A control group for memory.
pub struct ControlGroup {
    path: PathBuf,
    /// Removes the group at the end of its input, which also comes if this value is never dropped.
    _remover: Child,
}

impl ControlGroup {
    /// `None` if this process may not create control groups.
    pub fn new(memory_bytes: usize) -> Option<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("ketcd-test-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let kinds = [("/sys/fs/cgroup/memory", "memory.limit_in_bytes"), ("/sys/fs/cgroup", "memory.max")];
        kinds.into_iter().find_map(|(root, limit)| {
            let group = Self::create(Path::new(root).join(&name))?;
            // The file must not be created: if it is missing, the group has no memory controller.
            let limited = fs::OpenOptions::new().write(true).open(group.path.join(limit));
            limited.and_then(|mut file| file.write_all(memory_bytes.to_string().as_bytes())).ok()?;
            Some(group)
        })
    }

    fn create(path: PathBuf) -> Option<Self> {
        fs::create_dir(&path).ok()?;
        // A group can be removed only after its broker has ended. In a process group of its own, the shell
        // survives Ctrl-C.
        let script = r#"read -r _; for _ in $(seq 600); do rmdir -- "$0" && break; sleep 0.2; done"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&path).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Some(Self { path, _remover: shell.spawn().unwrap() })
    }

    /// The broker runs in this group from its next start on.
    pub fn limit(&self, broker: Broker) -> Broker {
        let join = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        broker.under(&["sh", "-c", join, self.path.to_str().unwrap()])
    }
}
