//! Scenarios of groups as files: requests, and the answers, records and deadlines that follow.
//!
//! A file under `classic/`, `consumer/` or `offsets/` starts with a comment that describes the scenario and
//! its source. Then it has one command per line:
//!
//! - `at 150ms`: advances the clock to this time and handles the deadlines on the way;
//! - `set max_size=1`: changes a setting of the coordinator; `topics orders=3 payments=1`: sets the topics of
//!   the cluster;
//! - `reload`: another broker becomes coordinator: state that is not in the log is lost;
//! - `alice> join group=g`: a request ([`parse`] has the list with the arguments). `alice` identifies it
//!   until it is answered.
//!
//! Lines that start with two spaces are effects, in this order: records, answers (`alice< join ...`), new or
//! moved deadlines (without sessions). Effects of a deadline follow the `at` line, with their time.
//! `KETCD_BLESS=1` rewrites the effects; review the difference like code. After each file all its records are
//! replayed on an empty shard, which must reach the same state.

mod parse;
mod show;
pub mod world;

use std::path::PathBuf;

use self::world::World;

fn files() -> Vec<PathBuf> {
    let root = support::repository("src/coordinator/group/tests/transcripts");
    let mut files = Vec::new();
    for folder in std::fs::read_dir(root).unwrap() {
        let folder = folder.unwrap().path();
        if folder.is_dir() {
            files.extend(std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
        }
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    files
}

/// The file with the actual effects of the shard.
fn performed(name: &str, script: &str) -> String {
    let mut world = World::default();
    let mut text = String::new();
    for (number, line) in script.lines().enumerate() {
        if line.starts_with("  ") {
            continue;
        }
        text.push_str(line);
        text.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let effects =
            parse::perform(&mut world, line).unwrap_or_else(|why| panic!("{name}:{}: {why}", number + 1));
        for effect in effects {
            text.push_str("  ");
            text.push_str(&effect);
            text.push('\n');
        }
    }
    world.assert_replayed_is_the_same(name);
    text
}

#[test]
fn transcripts_match_the_shard() {
    let bless = std::env::var_os("KETCD_BLESS").is_some();
    let mut differing = Vec::new();
    for file in files() {
        let name = format!(
            "{}/{}",
            file.parent().unwrap().file_name().unwrap().display(),
            file.file_name().unwrap().display()
        );
        let script = std::fs::read_to_string(&file).unwrap();
        assert!(script.starts_with("# "), "{name} does not start with a comment");
        let happened = performed(&name, &script);
        if happened == script {
            continue;
        }
        if bless {
            std::fs::write(&file, happened).unwrap();
        } else {
            differing.push(difference(&name, &script, &happened));
        }
    }
    assert!(
        differing.is_empty(),
        "{}\nKETCD_BLESS=1 writes the actual effects; review the difference",
        differing.join("\n")
    );
}

/// The first lines that differ, with the lines before them.
fn difference(name: &str, expected: &str, happened: &str) -> String {
    let same = expected.lines().zip(happened.lines()).take_while(|(a, b)| a == b).count();
    let some = |text: &str, mark: &str| {
        let lines = text.lines().skip(same).take(4);
        lines.map(|line| format!("{mark}{line}\n")).collect::<String>()
    };
    let before: String =
        expected.lines().skip(same.saturating_sub(3)).take(same.min(3)).map(|l| format!(" {l}\n")).collect();
    format!("{name}:{}\n{before}{}{}", same + 1, some(expected, "-"), some(happened, "+"))
}

#[test]
fn transcripts_of_the_classic_protocol_exist() {
    let classic = files().iter().filter(|file| file.parent().unwrap().ends_with("classic")).count();
    assert!(classic >= 20, "only {classic}");
}
