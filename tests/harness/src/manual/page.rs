//! Reads the code blocks, commands, links and headings of a page.

use std::collections::BTreeMap;
use std::ops::Range;

/// What the test does with a code block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockAction {
    /// The test runs the block as a shell script, and ignores its output.
    Run,
    /// The test runs each command after a `$`, and compares its output with the lines below it.
    Compare,
    /// The block is a Python program.
    Python,
    /// The block is the content of this file.
    File(String),
    /// The block is only an example.
    Show,
}

/// A word after the language of a code block. The head of the parent module explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    Server,
    Stopped,
    Fails,
    Eventually,
    Varies,
    Machines,
    Kubernetes,
    Container,
    Installs,
}

pub struct Block {
    /// The line of the page where the block begins.
    pub line: usize,
    pub action: BlockAction,
    pub marks: Vec<Mark>,
    /// The spaces before each line, in a list.
    pub indent: usize,
    pub text: String,
}

/// A command after a `$`, with the output that the page shows for it.
pub struct Example {
    pub command: String,
    pub output: String,
    /// Where the output stands in the page. The first line has the number 0.
    pub output_lines: Range<usize>,
}

#[derive(Default)]
pub struct Page {
    pub path: String,
    pub blocks: Vec<Block>,
    /// Code in the text.
    pub spans: Vec<String>,
    pub links: Vec<String>,
    /// The titles of the sections, by the names that links use for them.
    pub headings: BTreeMap<String, String>,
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
        Self::parse(path, &text)
    }

    pub fn parse(path: &str, text: &str) -> Self {
        let mut page = Self { path: path.to_owned(), ..Self::default() };
        let mut prose = String::new();

        let mut lines = (1..).zip(text.lines());
        while let Some((number, line)) = lines.next() {
            let Some(info) = line.trim_start().strip_prefix("```") else {
                if line.starts_with('#') {
                    let title = line.trim_start_matches('#').trim();
                    page.headings.insert(anchor(title), title.to_owned());
                }
                prose += line;
                prose.push('\n');
                continue;
            };

            let indent = line.len() - line.trim_start().len();
            let inside = lines.by_ref().map(|(_, line)| line).take_while(|line| line.trim_start() != "```");
            let text = inside.map(|line| format!("{}\n", line.get(indent..).unwrap_or_default())).collect();
            let (action, marks) =
                parse_info(info).unwrap_or_else(|| panic!("{path}:{number}: what is ```{info}?"));
            page.blocks.push(Block { line: number, action, marks, indent, text });
        }

        page.spans = prose.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " ")).collect();
        page.links =
            prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect();
        page
    }
}

impl Block {
    pub fn has(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }

    /// The commands of a block with the language `console`. A command goes on in the next line after a
    /// backslash.
    pub fn examples(&self) -> Vec<Example> {
        let mut examples: Vec<Example> = Vec::new();
        for (number, line) in (self.line..).zip(self.text.lines()) {
            let next = number + 1;
            if let Some(command) = line.strip_prefix("$ ") {
                let command = command.to_owned();
                examples.push(Example { command, output: String::new(), output_lines: next..next });
                continue;
            }

            let example = examples.last_mut().expect("a console block begins with a command");
            if example.command.ends_with('\\') {
                example.command += &format!("\n{line}");
                example.output_lines = next..next;
            } else {
                example.output += &format!("{line}\n");
                example.output_lines.end = next;
            }
        }
        examples
    }
}

/// Reads the language of a code block, and the words after it.
fn parse_info(info: &str) -> Option<(BlockAction, Vec<Mark>)> {
    let (language, words) = info.split_once(' ').unwrap_or((info, ""));
    let marks = || words.split_whitespace().map(parse_mark).collect::<Option<Vec<Mark>>>();
    match (language, words) {
        ("sh", _) => Some((BlockAction::Run, marks()?)),
        ("console", _) => Some((BlockAction::Compare, marks()?)),
        ("python", "") => Some((BlockAction::Python, Vec::new())),
        ("yaml" | "java" | "json" | "properties" | "mermaid" | "text", "") => {
            Some((BlockAction::Show, Vec::new()))
        }
        ("properties" | "yaml" | "python" | "java" | "go" | "js" | "rust", file) => {
            Some((BlockAction::File(file.to_owned()), Vec::new()))
        }
        _ => None,
    }
}

fn parse_mark(word: &str) -> Option<Mark> {
    Some(match word {
        "server" => Mark::Server,
        "stopped" => Mark::Stopped,
        "fails" => Mark::Fails,
        "eventually" => Mark::Eventually,
        "varies" => Mark::Varies,
        "machines" => Mark::Machines,
        "kubernetes" => Mark::Kubernetes,
        "container" => Mark::Container,
        "installs" => Mark::Installs,
        _ => return None,
    })
}

/// The name by which links refer to the heading with this title.
fn anchor(title: &str) -> String {
    let title = title.to_lowercase();
    let kept = title.chars().filter(|it| it.is_alphanumeric() || [' ', '-', '_'].contains(it));
    kept.map(|it| if it == ' ' { '-' } else { it }).collect()
}
