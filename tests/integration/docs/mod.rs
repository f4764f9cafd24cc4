//! Runs the commands of README.md and of the pages in `docs/` as a reader types them: in order, in one shell
//! for each page, in a fresh copy of the repository, on a machine without other servers. It also checks
//! links, and options that only the text names.
//!
//! [`harness::manual`] says how a page marks its blocks. [`references`] generates the tables that repeat the
//! code.

mod long;
mod output;
mod references;

use std::path::Path;
use std::process::Command;

use harness::manual::{Block, BlockAction, Mark, Page, pages};
use harness::program;

const EXAMPLE_IDS: [&str; 2] = ["1", "ASNFZ4mrze_-3LqYdlQyEA"];
const FOR_DEVELOPERS: [&str; 4] =
    ["tests/README.md", "src/ARCHITECTURE.md", ".github/CONTRIBUTING.md", ".github/SECURITY.md"];

fn is_skipped(block: &Block) -> bool {
    [Mark::Kubernetes, Mark::Container, Mark::Installs].into_iter().any(|mark| block.has(mark))
}

#[test]
fn most_commands_run() {
    let blocks = pages().into_iter().flat_map(|page| page.blocks);
    let commands = blocks.filter(|block| matches!(block.action, BlockAction::Run | BlockAction::Compare));
    let (skipped, run): (Vec<_>, Vec<_>) = commands.partition(is_skipped);
    assert!(run.len() > 2 * skipped.len(), "{} blocks run, and {} are skipped", run.len(), skipped.len());
}

fn usage_error(command: &str) -> Option<String> {
    // What follows `--` is another program.
    let words = command.split_whitespace().skip(1).take_while(|word| *word != "--");
    let done = program::command().args(words).arg("--help").output().unwrap();
    if done.status.success() { None } else { Some(String::from_utf8_lossy(&done.stderr).into_owned()) }
}

/// Commands in the text are examples with names such as TOPIC: their subcommands and options must exist.
#[test]
fn program_knows_commands_in_text() {
    for page in pages() {
        for span in page.spans.iter().filter(|span| span.starts_with("ketcd ")) {
            let command = span.split(['|', '>']).next().unwrap().replace("..", "");
            // `ID` stands for that of a broker or of a topic.
            let errors = EXAMPLE_IDS.map(|id| usage_error(&command.replace(" ID", &format!(" {id}"))));
            assert!(errors.contains(&None), "{}: `{span}`: {errors:?}", page.path);
        }
    }
}

/// Whether the file exists, and has the heading that follows the `#`.
fn exists(link: &str) -> bool {
    match link.split_once('#') {
        Some((file, heading)) => Path::new(file).exists() && Page::read(file).headings.contains_key(heading),
        None => Path::new(link).exists(),
    }
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for page in pages().into_iter().chain(FOR_DEVELOPERS.map(Page::read)) {
        let folder = Path::new(&page.path).parent().unwrap();
        for link in page.links.iter().filter(|link| !link.contains("://")) {
            let is_in_page = link.starts_with('#');
            let target = if is_in_page {
                format!("{}{link}", page.path)
            } else {
                folder.join(link).display().to_string()
            };
            if !exists(&target) {
                broken.push(format!("{}: {link}", page.path));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn links_in_messages_alerts_and_manifests_lead_to_headings() {
    let pattern = r"docs/[a-z-]+\.md(#[a-z0-9_-]+)?";
    let found = Command::new("grep").args(["-rIoE", pattern, "src", "deploy", "config"]).output().unwrap();
    let found = String::from_utf8(found.stdout).unwrap();
    assert!(found.contains("rules.yaml:docs/failures.md#"), "{found}");

    let broken: Vec<&str> = found.lines().filter(|line| !exists(line.split_once(':').unwrap().1)).collect();
    assert!(broken.is_empty(), "{broken:#?}");
}
