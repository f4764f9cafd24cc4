//! Follows each page in namespaces of its own, with nothing but loopback, in a copy of the repository whose
//! program is built.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::etcd::Release;
use harness::manual::{Mark, Page, Reader, copy_of_repository, pages};
use harness::{TIMEOUT, Weight, namespaces, peers, skip};

use super::is_skipped;

#[test]
fn commands_succeed_and_print_what_the_pages_show() {
    let programs = match namespaces::command().and_then(|_| programs()) {
        Ok(programs) => programs,
        Err(why) => return skip(&why),
    };
    let only = std::env::var("KETCD_PAGE").unwrap_or_default();

    let _permit = Weight::Heavy.take();
    std::thread::scope(|scope| {
        for page in pages().into_iter().filter(|page| page.path.contains(&only)) {
            let programs = &programs;
            scope.spawn(move || follow(&page, programs));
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

fn follow(page: &Page, programs: &[PathBuf]) {
    let needs_machines = page.blocks.iter().any(|block| block.has(Mark::Machines));
    if needs_machines && !rustix::process::geteuid().is_root() {
        return skip(&format!("{} creates users, which needs root", page.path));
    }

    let folder = copy_of_repository();
    let mut reader = Reader::new(page, folder.path(), &mut shell(page, folder.path(), programs));
    reader.run(0, "ip link set lo up");
    if needs_machines {
        reader.run(0, "source tests/integration/docs/machines/start.sh");
    }

    for block in page.blocks.iter().filter(|block| !is_skipped(block)) {
        reader.follow(block);
    }
    reader.finish();
}

fn shell(page: &Page, folder: &Path, programs: &[PathBuf]) -> Command {
    let mut path = programs.to_vec();
    if page.path != "README.md" {
        // The README has told the reader to do this.
        path.insert(0, folder.join("target/release"));
    }
    path.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap()));

    let mut shell = namespaces::command().unwrap();
    for (name, _) in std::env::vars_os() {
        if ["ETCD_", "MAKE", "KETCD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            shell.env_remove(name);
        }
    }
    shell
        .arg("bash")
        .env("PATH", std::env::join_paths(path).unwrap())
        // The program is built already.
        .env("CARGO", "true")
        .env("KETCD_TIMEOUT", format!("{}s", TIMEOUT.as_secs()))
        // Hidden blocks pass this on as KETCD_PEERS. With that name, a broker would warn of it in the
        // outputs.
        .env("PEERS", peers())
        // Apache Kafka runs too briefly to gain from the second compiler of the JVM.
        .env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1");
    shell
}
