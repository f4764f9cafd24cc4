//! The chart, the manifests and the documents have the version of `Cargo.toml`.

use std::process::Command;

/// What stands before a version.
const BEFORE: [&str; 3] = ["ketcd:", "\nversion: ", "\nappVersion: "];

fn with_present_version(text: &str, before: &str) -> String {
    let mut parts = text.split(before);
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let is_version = part[..part.len() - rest.len()].matches('.').count() == 2;
        if is_version { text + before + env!("CARGO_PKG_VERSION") + rest } else { text + before + part }
    })
}

#[test]
fn images_and_chart_have_the_version_of_the_program() {
    let files = Command::new("grep")
        .args(["-rlIE", "ketcd:[0-9]|^appVersion", "README.md", "docs", "deploy"])
        .output()
        .unwrap();
    let files = String::from_utf8(files.stdout).unwrap();
    assert!(files.contains("Chart.yaml") && files.contains("base/statefulset.yaml"), "{files}");
    for file in files.lines() {
        let text = std::fs::read_to_string(file).unwrap();
        let wanted =
            BEFORE.into_iter().fold(text.clone(), |text, before| with_present_version(&text, before));
        if std::env::var_os("KETCD_BLESS").is_some() {
            std::fs::write(file, wanted).unwrap();
        } else {
            assert!(
                text == wanted,
                "{file} has another version. Update it: KETCD_BLESS=1 cargo test --test system \
                 deploy::version"
            );
        }
    }
}
