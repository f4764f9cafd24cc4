//! Reads the code blocks, commands, links and headings of a page.

use std::collections::BTreeSet;

/// What the test does with a code block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockAction {
    /// Runs its commands, after a stop of all brokers if `stopped`. A `server` runs on.
    Run { stopped: bool, server: bool },
    /// Its commands need something that is not on every machine.
    Skip(String),
    /// It is a program.
    Python,
    /// It is the content of a file.
    File(String),
    /// It is an example.
    Show,
}

pub struct Block {
    /// The line of the page where it begins.
    pub line: usize,
    pub purpose: BlockAction,
    pub text: String,
}

#[derive(Default)]
pub struct Page {
    pub path: String,
    pub blocks: Vec<Block>,
    /// Code in the text.
    pub spans: Vec<String>,
    pub links: Vec<String>,
    /// The headings, as links name them.
    pub anchors: BTreeSet<String>,
}

/// README.md and the pages in `docs/`.
pub fn pages() -> Vec<Page> {
    let folder = std::fs::read_dir("docs").unwrap();
    let mut paths: Vec<String> = folder.map(|entry| entry.unwrap().path().display().to_string()).collect();
    paths.retain(|path| path.ends_with(".md"));
    paths.sort();
    paths.insert(0, "README.md".to_owned());
    paths.iter().map(|path| Page::read(path)).collect()
}

impl Page {
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut page = Self { path: path.to_owned(), ..Self::default() };
        let mut prose = String::new();
        let mut lines = text.lines().enumerate();
        while let Some((number, line)) = lines.next() {
            let Some(info) = line.trim_start().strip_prefix("```") else {
                if line.starts_with('#') {
                    page.anchors.insert(anchor(line));
                }
                prose += line;
                prose.push('\n');
                continue;
            };
            let inside = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim_start() != "```");
            let text = inside.map(|line| format!("{line}\n")).collect();
            let purpose =
                purpose(info).unwrap_or_else(|| panic!("{path}:{}: what is ```{info}?", number + 1));
            page.blocks.push(Block { line: number + 1, purpose, text });
        }
        page.spans = prose.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " ")).collect();
        page.links =
            prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect();
        page
    }
}

/// The language of a code block, and what the test must know.
fn purpose(info: &str) -> Option<BlockAction> {
    let (language, marks) = info.split_once(' ').unwrap_or((info, ""));
    let marks: Vec<&str> = marks.split_whitespace().collect();
    match (language, marks.as_slice()) {
        ("sh", [need @ ("kubernetes" | "container" | "registry")]) => {
            Some(BlockAction::Skip((*need).to_owned()))
        }
        ("sh", marks) if marks.iter().all(|mark| ["stopped", "server"].contains(mark)) => {
            Some(BlockAction::Run { stopped: marks.contains(&"stopped"), server: marks.contains(&"server") })
        }
        ("properties" | "yaml" | "python" | "java" | "go" | "js" | "rust", [file]) => {
            Some(BlockAction::File((*file).to_owned()))
        }
        ("python", []) => Some(BlockAction::Python),
        ("yaml" | "java" | "text", []) => Some(BlockAction::Show),
        _ => None,
    }
}

/// A heading as links name it.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading.chars().filter(|it| it.is_alphanumeric() || [' ', '-', '_'].contains(it));
    kept.map(|it| if it == ' ' { '-' } else { it }).collect()
}
