//! A root folder with the files of the image `kafka`, in namespaces of its own. No container engine is
//! needed; the programs in `/usr` are those of this machine.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use harness::{namespaces, process, program, skip};
use tempfile::TempDir;

/// Enters the root folder `$1`, with the program `$2`. The shell is process 1, runs the start script, and
/// takes commands like `docker exec`. The container also sees the folders of this machine that the variable
/// `MOUNTS` names, separated by colons.
const ENTER: &str = r#"
set -e
cd "$1"
ip link set lo up
hostname container
mkdir -p dev proc tmp home/appuser var/lib/kafka/data
echo "127.0.0.1 localhost container" >etc/hosts
mv usr/local/bin .bin
touch .bin/ketcd
for folder in usr dev proc; do mount --rbind "/$folder" "$folder"; done
echo "$MOUNTS" | tr : '\n' | while read -r folder; do
    [ -z "$folder" ] || { mkdir -p ".$folder" && mount --rbind "$folder" ".$folder"; }
done
mount --bind .bin usr/local/bin
mount --bind "$2" usr/local/bin/ketcd
ln -s usr/bin usr/lib usr/lib64 .
exec chroot . sh -c 'cd /home/appuser; "$SHELL" /start </dev/null & exec sh' 2>&1
"#;

pub struct Container {
    shell: Child,
    output: BufReader<ChildStdout>,
    log: String,
    _root: TempDir,
}

impl Container {
    /// `variables` are separated by blanks, and their `SHELL` runs the script. Returns `None` after a skip.
    pub fn start(variables: &str, script: &str) -> Option<Self> {
        let mut namespaces = namespaces::command().inspect_err(|why| skip(why)).ok()?;
        let root = harness::directory();
        copy_files_of_image(root.path());
        copy_secrets(root.path());
        std::fs::write(root.path().join("start"), script).unwrap();

        #[allow(clippy::zombie_processes, reason = "`drop` waits")]
        let mut shell = namespaces
            .args(["sh", "-c", ENTER, "enter"])
            .args([root.path(), &program::path()])
            .env_clear()
            .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .envs(variables.split(' ').filter_map(|one| one.split_once('=')))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(shell.stdout.take().unwrap());
        Some(Self { shell, output, log: String::new(), _root: root })
    }

    /// Begins a command, and waits until the container has printed `awaited`, now or earlier.
    pub fn exec(&mut self, command: &str, awaited: &str) {
        writeln!(self.shell.stdin.as_ref().unwrap(), "{command}").unwrap();
        while !self.log.contains(awaited) {
            let length = self.output.read_line(&mut self.log).unwrap();
            assert!(length > 0, "no {awaited:?} after {command} in:\n{}", self.log);
        }
    }

    /// Runs a command that must succeed.
    pub fn ok(&mut self, command: &str) {
        let done = format!("done after {} bytes", self.log.len());
        self.exec(&format!("{{ {command}\n}} </dev/null && echo {done} || exit"), &done);
    }

    /// Runs a command that must end with the exit code `code`, while the container prints `reason`.
    #[track_caller]
    pub fn fails(&mut self, command: &str, code: u8, reason: &str) {
        let begin = self.log.len();
        self.ok(&format!("{command}\necho \"[exit code $?]\""));

        let printed = &self.log[begin..];
        let is_expected = printed.contains(&format!("[exit code {code}]")) && printed.contains(reason);
        assert!(is_expected, "no exit code {code} with {reason:?} after {command} in:\n{printed}");
    }
}

impl Drop for Container {
    /// Process 1 ends with its input, and all others with it.
    fn drop(&mut self) {
        self.shell.wait().ok();
    }
}

/// Copies what the stage `kafka` of the Dockerfile copies from the repository.
fn copy_files_of_image(root: &Path) {
    let dockerfile = std::fs::read_to_string("deploy/Dockerfile").unwrap();
    let stage = dockerfile.split("\nFROM ").find(|stage| stage.contains(" AS kafka\n")).unwrap();
    for (from, to) in stage.lines().filter_map(|line| line.strip_prefix("COPY deploy/")?.split_once(" /")) {
        std::fs::create_dir_all(root.join(to).parent().unwrap()).unwrap();
        let copied =
            process::command("cp").arg("-r").arg(format!("deploy/{from}")).arg(root.join(to)).status();
        assert!(copied.unwrap().success());
    }
}

/// Copies key stores, and files with their passwords, to where Testcontainers and Compose files put them.
fn copy_secrets(root: &Path) {
    let secrets = root.join("etc/kafka/secrets");
    std::fs::create_dir_all(&secrets).unwrap();
    for name in ["keytool.p12", "trust.p12", "keytool-key-password.jks", "trust.jks"] {
        std::fs::copy(Path::new("tests/fixtures/certificates/stores").join(name), secrets.join(name))
            .unwrap();
    }
    std::fs::write(secrets.join("store-password"), "store-secret\n").unwrap();
    std::fs::write(secrets.join("key-password"), "key-secret\n").unwrap();
}
