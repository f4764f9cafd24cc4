//! A reader of a page: a shell in namespaces of its own, with nothing but loopback, in a copy of the repository whose program is built.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;

use harness::etcd::Release;
use harness::{TIMEOUT, Weight, namespaces, peers, program, repository, skip};

use crate::docs::page::{Block, BlockAction, Page, pages};

/// What the shell knows before the first command. Each job has its own process group, so that a stop reaches it as Ctrl-C does.
const BEGIN: &str = r#"
set -em -o pipefail
ip link set lo up
serve() {
    until grep -q ready "$1" 2>/dev/null; do
        kill -0 $! || { cat "$1"; exit 1; }
        sleep 0.05
    done
    cat "$1"
}
stop_brokers() {
    for job in $(jobs -p); do
        [ "$(cat "/proc/$job/comm")" = etcd ] || { kill -INT -- "-$job"; wait "$job" || true; }
    done
}
"#;

#[test]
fn commands_succeed() {
    let programs = match namespaces::command().and_then(|_| programs()) {
        Ok(programs) => programs,
        Err(why) => return skip(&why),
    };
    let _permit = Weight::Heavy.take();
    std::thread::scope(|scope| {
        for page in pages() {
            let programs = &programs;
            scope.spawn(move || run(&page, programs));
        }
    });
}

/// Folders with the programs that the pages use besides ketcd, or why one is missing.
fn programs() -> Result<Vec<PathBuf>, String> {
    let etcd = Release::Current.etcd()?;
    for (installed, script) in [
        ("python/bin/python", "python.sh"),
        ("kafka/lib", "kafka.sh"),
        ("java/lib", "java.sh"),
        ("go/agent", "go.sh"),
        ("node/node_modules", "node.sh"),
    ] {
        let installed = peers().join(installed);
        if !installed.exists() {
            return Err(format!("{} is not there: run tests/setup/{script}", installed.display()));
        }
    }
    Ok(vec![etcd.parent().unwrap().to_owned(), peers().join("python/bin")])
}

/// Runs the commands of `page`; panics if one fails.
fn run(page: &Page, programs: &[PathBuf]) {
    let place = copy_of_repository();
    let mut path: Vec<PathBuf> = programs.to_vec();
    if page.path != "README.md" {
        // The README has told the reader to do this.
        path.insert(0, place.path().join("target/release"));
    }
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));
    let script =
        BEGIN.to_owned() + &page.blocks.iter().map(|block| commands(&page.path, block)).collect::<String>();
    let mut shell = namespaces::command().unwrap();
    for (name, _) in std::env::vars_os() {
        if ["ETCD_", "MAKE"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            shell.env_remove(name);
        }
    }
    let output = place.path().join("target/output");
    let file = std::fs::File::create(&output).unwrap();
    let status = shell
        .args(["bash", "-c", &script])
        .current_dir(place.path())
        .env("PATH", std::env::join_paths(path).unwrap())
        // The program is built already.
        .env("CARGO", "true")
        .env("KETCD_TIMEOUT", format!("{}s", TIMEOUT.as_secs()))
        // tests/setup/kafka-node.sh finds Apache Kafka there. It runs too briefly to gain from the second compiler of the JVM.
        .env("KETCD_PEERS", peers())
        .env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1")
        .stdin(Stdio::null())
        .stdout(file.try_clone().unwrap())
        .stderr(file)
        .status()
        .unwrap();
    let output = std::fs::read(output).unwrap();
    assert!(status.success(), "{}\n{}: {status} after this", String::from_utf8_lossy(&output), page.path);
}

/// The part of the script for one block.
fn commands(page: &str, block: &Block) -> String {
    let Block { line, purpose, text } = block;
    let (stopped, server) = match purpose {
        BlockAction::Run { stopped, server } => (stopped, server),
        BlockAction::Python => return format!("python - <<'END OF FILE'\n{text}END OF FILE\n"),
        BlockAction::File(name) => return format!("cat >{name} <<'END OF FILE'\n{text}END OF FILE\n"),
        BlockAction::Skip(_) | BlockAction::Show => return String::new(),
    };
    let stop = if *stopped { "stop_brokers\n" } else { "" };
    let title = format!("echo; echo '=== {page}:{line}'\n");
    if *server {
        format!("{stop}{title}(\n{text}) >server-{line} 2>&1 &\nserve server-{line}\n")
    } else {
        format!("{stop}{title}set -x\n{text}{{ set +x; }} 2>/dev/null\n")
    }
}

/// A folder with the files of the repository that commands use, and a built program.
fn copy_of_repository() -> tempfile::TempDir {
    let place = harness::directory();
    let release = place.path().join("target/release");
    std::fs::create_dir_all(&release).unwrap();
    symlink(program::path(), release.join("ketcd")).unwrap();
    for name in ["Makefile", "config", "deploy", "tests"] {
        symlink(repository(name), place.path().join(name)).unwrap();
    }
    place
}
