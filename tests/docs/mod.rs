//! Runs the commands of README.md and of the pages in `docs/` as a reader types them: in order, in one shell for each page, in a fresh copy
//! of the repository, on a machine without other servers. Each command must succeed. Also checks links, and options that only the text names.
//!
//! What the test must know stands after the language of a code block, where readers do not see it:
//!
//! | | |
//! |---|---|
//! | `server` | The command runs on in another terminal. What follows waits until it serves. |
//! | `stopped` | The text before tells the reader to stop the brokers. |
//! | the name of a file | The reader saves the block there. |
//! | `kubernetes`, `container`, `registry` | The commands need this and are skipped. |
//!
//! A block in an HTML comment prepares what the reader of the page has already. [`references`] generates the tables that repeat the code.

mod long;
mod page;
mod references;

use std::path::Path;

use harness::program;
use page::{BlockAction, Page, pages};

const EXAMPLE_IDS: [&str; 2] = ["1", "ASNFZ4mrze_-3LqYdlQyEA"];
const FOR_DEVELOPERS: [&str; 4] =
    ["tests/README.md", "src/ARCHITECTURE.md", ".github/CONTRIBUTING.md", ".github/SECURITY.md"];

#[test]
fn most_commands_run() {
    let mut run = 0;
    let mut skipped = 0;
    for page in pages() {
        for block in &page.blocks {
            let lines = block.text.lines().count();
            match &block.purpose {
                BlockAction::Skip(need) => {
                    println!("{}:{}: {lines} lines need {need}", page.path, block.line);
                    skipped += lines;
                }
                BlockAction::Run { .. } => run += lines,
                BlockAction::Python | BlockAction::File(_) | BlockAction::Show => {}
            }
        }
    }
    println!("{run} lines run, {skipped} are skipped");
    assert!(run > 2 * skipped);
}

fn usage_error(command: &str) -> Option<String> {
    let words = command.split_whitespace().skip(1);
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

#[test]
fn links_lead_to_files_and_headings() {
    for page in pages().into_iter().chain(FOR_DEVELOPERS.map(Page::read)) {
        for link in page.links.iter().filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let folder = Path::new(&page.path).parent().unwrap();
            let target =
                if file.is_empty() { page.path.clone() } else { folder.join(file).display().to_string() };
            assert!(Path::new(&target).exists(), "{}: {link}", page.path);
            assert!(
                heading.is_empty() || Page::read(&target).anchors.contains(heading),
                "{}: {link}",
                page.path
            );
        }
    }
}
