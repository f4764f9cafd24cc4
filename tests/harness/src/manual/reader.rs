//! A reader who types the commands of a page into one shell, and compares what they print with the page.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use super::output;
use super::page::{Block, BlockAction, Example, Mark, Page};
use crate::{TIMEOUT, pause_blocking, program, repository};

/// Each job has its own process group, so that a stop reaches it as Ctrl-C does.
const PRELUDE: &str = r#"
set -em -o pipefail
stop_brokers() {
    for job in $(jobs -p); do
        [ "$(cat "/proc/$job/comm")" = etcd ] || { kill -INT -- "-$job"; wait "$job" || true; }
    done
}
"#;

/// The pages show this in the place of the test's folder.
const SHOWN_FOLDER: &str = "/src/ketcd";
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long the test waits for the old output before it writes the new one into the page.
const BLESS_AFTER: Duration = Duration::from_secs(15);

pub struct Reader<'a> {
    page: &'a Page,
    folder: &'a Path,
    shell: Child,
    input: ChildStdin,
    exit_codes: BufReader<ChildStdout>,
    /// With `KETCD_BLESS`, the lines of the page that are outdated, and their new text.
    corrections: Vec<(Range<usize>, String)>,
}

/// A folder with the files of the repository that commands use, and a built program.
pub fn copy_of_repository() -> tempfile::TempDir {
    let folder = crate::directory();
    let release = folder.path().join("target/release");
    fs::create_dir_all(&release).unwrap();
    std::os::unix::fs::symlink(program::path(), release.join("ketcd")).unwrap();
    for name in ["Makefile", "benches", "config", "deploy", "tests"] {
        std::os::unix::fs::symlink(repository(name), folder.path().join(name)).unwrap();
    }
    folder
}

impl<'a> Reader<'a> {
    /// Starts `bash` in a [`copy_of_repository`].
    pub fn new(page: &'a Page, folder: &'a Path, bash: &mut Command) -> Self {
        let mut shell =
            bash.current_dir(folder).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = shell.stdin.take().unwrap();
        let exit_codes = BufReader::new(shell.stdout.take().unwrap());
        input.write_all(PRELUDE.as_bytes()).unwrap();
        Self { page, folder, shell, input, exit_codes, corrections: Vec::new() }
    }

    /// Does what the block tells a reader to do. Panics if a command fails, or prints something else than the
    /// page shows.
    pub fn follow(&mut self, block: &Block) {
        if block.has(Mark::Stopped) {
            self.run(block.line, "stop_brokers");
        }

        let text = &block.text;
        match &block.action {
            BlockAction::Run if block.has(Mark::Server) => self.start_server(block.line, text),
            BlockAction::Run => self.run(block.line, text),
            BlockAction::Compare => block.examples().iter().for_each(|example| self.compare(block, example)),
            BlockAction::Python => {
                self.run(block.line, &format!("python - <<'END OF BLOCK'\n{text}END OF BLOCK"))
            }
            BlockAction::File(name) => fs::write(self.folder.join(name), text).unwrap(),
            BlockAction::Show => {}
        }
    }

    /// Ends the shell, and writes the corrections into the page.
    pub fn finish(mut self) {
        drop(self.input);
        self.shell.wait().unwrap();
        if self.corrections.is_empty() {
            return;
        }

        let text = fs::read_to_string(&self.page.path).unwrap();
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        for (outdated, printed) in self.corrections.iter().rev() {
            lines.splice(outdated.clone(), [printed.as_str()]);
        }
        fs::write(&self.page.path, lines.concat()).unwrap();
    }

    /// Runs a script, in which each command must succeed. The number of a `line` of the page names its
    /// output.
    pub fn run(&mut self, line: usize, script: &str) {
        let log = self.log(line);
        self.exit_code(line, &format!("{{\n{script}\n}} >{} 2>&1 </dev/null; echo 0", log.display()));
    }

    fn start_server(&mut self, line: usize, command: &str) {
        let log = self.log(line).display().to_string();
        let start = format!("(\n{command}\n) >{log} 2>&1 </dev/null &");
        let wait = format!("until grep -qs ready {log}; do kill -0 $!; sleep 0.05; done");
        self.exit_code(line, &format!("{start}\n{wait}; echo 0"));
    }

    fn compare(&mut self, block: &Block, example: &Example) {
        let line = example.output_lines.start;
        let is_server = block.has(Mark::Server);
        if is_server {
            self.start_server(line, &example.command);
        }

        let is_blessing = std::env::var_os("KETCD_BLESS").is_some();
        let may_take_time = is_server || block.has(Mark::Eventually);
        let began = Instant::now();
        loop {
            let has_right_code = is_server || self.succeeds(line, &example.command) != block.has(Mark::Fails);
            let printed = self.printed(line);
            if has_right_code && output::matches(&example.output, &printed, block.has(Mark::Varies)) {
                return;
            }

            if is_blessing && has_right_code && (!may_take_time || began.elapsed() > BLESS_AFTER) {
                let indent = " ".repeat(block.indent);
                let indented =
                    printed.lines().map(|line| format!("{indent}{line}").trim_end().to_owned() + "\n");
                return self.corrections.push((example.output_lines.clone(), indented.collect()));
            }

            let fault = if has_right_code { "another output" } else { "another exit code" };
            let Example { command, output: shown, .. } = example;
            assert!(
                may_take_time && began.elapsed() < TIMEOUT,
                "{}:{line}: `{command}` has {fault}. The page shows:\n{shown}\nThe command prints:\n\
                 {printed}",
                self.page.path
            );
            pause_blocking(RETRY_PAUSE);
        }
    }

    fn succeeds(&mut self, line: usize, command: &str) -> bool {
        let log = self.log(line);
        let script = format!("{{\n{command}\n}} >{} 2>&1 </dev/null && echo 0 || echo $?", log.display());
        self.exit_code(line, &script) == "0"
    }

    /// Sends the shell a script that prints one exit code, unless the shell ends because of a failure.
    fn exit_code(&mut self, line: usize, script: &str) -> String {
        writeln!(self.input, "{script}").unwrap();
        let mut code = String::new();
        self.exit_codes.read_line(&mut code).unwrap();
        assert!(!code.is_empty(), "{}:{line}: a command has failed:\n{}", self.page.path, self.printed(line));
        code.trim().to_owned()
    }

    fn log(&self, line: usize) -> PathBuf {
        self.folder.join(format!("target/output-{line}"))
    }

    fn printed(&self, line: usize) -> String {
        let bytes = fs::read(self.log(line)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).replace(self.folder.to_str().unwrap(), SHOWN_FOLDER)
    }
}
