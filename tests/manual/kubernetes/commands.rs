//! Runs the programs that the tests need: kubectl, and the scripts of `cluster/`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::Wait;
use harness::manual::Page;

/// How long a kubectl command may wait.
pub const LIMIT: &str = "--timeout=180s";

/// Runs a program and returns its output. Panics on an error.
pub fn run(program: &str, arguments: &[&str]) -> String {
    attempt(program, arguments).unwrap_or_else(|error| panic!("{program} {arguments:?}: {error}"))
}

/// Runs a program and returns its output, or its error output.
pub fn attempt(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&[output.stdout, output.stderr].concat()))
    }
}

/// Runs a script of `tests/manual/kubernetes/cluster/`.
pub fn script(name: &str, arguments: &[&str]) -> String {
    let path = Path::new("tests/manual/kubernetes/cluster").join(name);
    run(path.to_str().unwrap(), arguments)
}

/// The first code block of a page that contains `part`.
pub fn documented(page: &str, part: &str) -> String {
    let mut texts = Page::read(page).blocks.into_iter().map(|block| block.text);
    texts.find(|text| text.contains(part)).unwrap_or_else(|| panic!("{page} has no {part}"))
}

/// Runs kubectl for one namespace.
pub fn kubectl(namespace: &str, arguments: &[&str]) -> String {
    run("kubectl", &[&["--namespace", namespace], arguments].concat())
}

/// Repeats a question until its answer contains `part`. Errors count as answers.
pub fn until_says(part: &str, mut ask: impl FnMut() -> Result<String, String>) -> String {
    let wait = Wait::until(&format!("an answer contains {part:?}")).times(2);
    loop {
        let response = ask().unwrap_or_else(|error| error);
        if response.contains(part) {
            return response;
        }
        wait.again_blocking(response);
    }
}

/// Prints how long a step took.
pub fn print_time(what: &str, begun: Instant) -> Duration {
    let took = begun.elapsed();
    eprintln!("{:6.1} s  {what}", took.as_secs_f64());
    took
}
