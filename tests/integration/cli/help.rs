//! The start screen, and the required parts of every command's help.

use clap::CommandFactory as _;
use harness::program::run;
use ketcd::cli::Cli;

use crate::cli::snapshot::assert_snapshot;

#[test]
fn top_level_help_fits_80x24_and_lists_all_commands() {
    let help = run(&["--help"]).ok();
    assert_snapshot("help.txt", &help.replace(env!("CARGO_PKG_VERSION"), "VERSION"));
    assert!(help.lines().count() <= 24, "{} lines", help.lines().count());
    for line in help.lines() {
        assert!(line.chars().count() <= 80, "{line:?} has {} columns", line.chars().count());
    }
    for command in Cli::command().get_subcommands() {
        let listed = |line: &str| {
            let (names, _) = line.trim_start().split_once("  ").unwrap_or_default();
            names.split(", ").any(|name| name == command.get_name())
        };
        let named = help.lines().any(listed);
        assert!(named, "{} is not in the top-level help", command.get_name());
    }
}

#[test]
fn missing_command_prints_help_on_stderr_and_exits_with_2() {
    let ended = run(&[]);
    assert_eq!(ended.code, 2);
    assert!(ended.stdout.is_empty());
    assert!(ended.stderr.contains("Usage: ketcd <COMMAND>"), "{}", ended.stderr);
}

#[test]
fn examples_of_all_commands_parse() {
    let mut leaves = Vec::new();
    collect(&Cli::command(), "ketcd", &mut leaves);
    assert!(leaves.len() >= 15, "{leaves:?}");
    for (path, after_help) in leaves {
        let examples: Vec<&str> =
            after_help.lines().map(str::trim).filter(|line| line.starts_with("ketcd ")).collect();
        // Examples with a pipe may begin with another program.
        let piped = after_help.lines().filter(|line| line.contains("| ketcd ")).count();
        assert!((2..=4).contains(&(examples.len() + piped)), "{path}: {} examples", examples.len() + piped);
        for example in examples {
            let parsed_words = words(&example.replace("$(pidof ketcd)", "1"));
            let parsed = Cli::command().try_get_matches_from(parsed_words);
            assert!(parsed.is_ok(), "{path}: {example}: {}", parsed.unwrap_err());
        }
    }
}

/// Splits an example into words like a shell, up to a pipe, a redirection, `&&`, or three blanks before a
/// remark.
fn words(example: &str) -> Vec<String> {
    let command = example.split("   ").next().unwrap();
    let mut words = vec![String::new()];
    let mut quoted = false;
    for char in command.chars() {
        match char {
            '\'' => quoted = !quoted,
            ' ' if !quoted => words.push(String::new()),
            other => words.last_mut().unwrap().push(other),
        }
    }
    words.into_iter().take_while(|word| !["|", "<", ">", "&&"].contains(&word.as_str())).collect()
}

/// All commands without subcommands, and those that also run without one.
fn collect(command: &clap::Command, path: &str, leaves: &mut Vec<(String, String)>) {
    let after_help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    if !command.is_subcommand_required_set() {
        leaves.push((path.to_owned(), after_help));
    }
    for below in command.get_subcommands() {
        collect(below, &format!("{path} {}", below.get_name()), leaves);
    }
}

#[test]
fn all_options_have_help_and_network_options_show_default_and_variable() {
    fn walk(command: &clap::Command, path: &str) {
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            assert!(argument.get_help().is_some(), "{path} {argument} has no help");
        }
        for below in command.get_subcommands() {
            walk(below, &format!("{path} {}", below.get_name()));
        }
    }
    walk(&Cli::command(), "ketcd");
    let help = run(&["topic", "list", "--help"]).ok();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("[env: KETCD_BROKERS=]") && help.contains("[default: localhost:9092]"), "{help}");
}

#[test]
fn help_command_equals_help_option() {
    for command in [&[][..], &["topic"], &["topic", "create"]] {
        let word: Vec<&str> = [&["help"], command].concat();
        let option: Vec<&str> = [command, &["--help"]].concat();
        assert_eq!(run(&word).ok(), run(&option).ok(), "{command:?}");
    }
}

#[test]
fn command_help_matches_snapshots() {
    for (name, args) in [
        ("help-dev.txt", &["dev", "--help"][..]),
        ("help-broker.txt", &["broker", "--help"]),
        ("help-topic.txt", &["topic", "--help"]),
        ("help-topic-produce.txt", &["topic", "produce", "--help"]),
        ("help-topic-consume.txt", &["topic", "consume", "--help"]),
        ("help-perf-produce.txt", &["perf", "produce", "--help"]),
    ] {
        assert_snapshot(name, &run(args).ok());
    }
}

#[test]
fn version_prints_text_and_json() {
    let text = run(&["version"]).ok();
    assert!(text.starts_with(concat!("ketcd ", env!("CARGO_PKG_VERSION"))), "{text}");
    let json = run(&["version", "--json"]).json();
    assert_eq!(json.get("version").unwrap(), env!("CARGO_PKG_VERSION"));
    assert_eq!(json.get("name").unwrap(), "ketcd");
}
