//! The option names of Kafka's tools, kcat and rpk. Each is accepted as an alias, or the error names the
//! right option.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

use super::guesses::named;

/// Other names of options.
const ALIASES: &[(&str, &[&str])] = &[
    ("bootstrap", &["bootstrap-server", "bootstrap-servers", "broker-list", "brokers"]),
    ("count", &["max-messages", "num"]),
    ("replication-factor", &["replicas"]),
    ("command-config", &["consumer.config", "producer.config"]),
];

/// Options of other tools that mean something a little different here, and the nearest one.
const NEAREST: &[(&str, &str)] = &[
    ("--zookeeper", "bootstrap"),
    ("--bootstrap-controller", "bootstrap"),
    ("--offset", "from"),
    ("--timeout-ms", "idle-timeout"),
    ("--timeout-ms", "timeout"),
    ("--property", "format"),
    ("--property", "key-separator"),
    ("--formatter", "format"),
    ("--compression-codec", "compression"),
    ("--request-required-acks", "acks"),
    ("--add-config", "config"),
    ("--force", "yes"),
    ("--execute", "yes"),
    ("-K", "format"),
    ("-D", "format"),
    ("-J", "output"),
    ("-G", "group"),
    ("-l", "file"),
    ("-r", "schema-registry"),
    ("-s", "decode"),
    ("--partitions", "partition"),
    ("--use-schema-registry", "decode"),
    ("--schema-id", "encode"),
];

/// Options for what some commands take as an argument, by its name in the help.
const FOR_ARGUMENTS: &[(&str, [&str; 2])] = &[("TOPIC", ["--topic", "-t"]), ("GROUP", ["--group", "-g"])];

/// Adds the other names of options, where they are free.
pub fn with_aliases(command: Command) -> Command {
    let longs: Vec<String> = command.get_arguments().filter_map(Arg::get_long).map(str::to_owned).collect();
    let has_t = command.get_arguments().any(|option| option.get_short() == Some('t'));
    let command = command.mut_args(|option| {
        let aliases = ALIASES
            .iter()
            .filter(|(long, _)| option.get_long() == Some(long))
            .flat_map(|(_, aliases)| *aliases);
        let free: Vec<_> = aliases.filter(|alias| longs.iter().all(|long| long != *alias)).collect();
        let takes_t = !has_t && option.get_long() == Some("topic") && option.get_action().takes_values();
        option.aliases(free).short_aliases(takes_t.then_some('t'))
    });
    command.mut_subcommands(with_aliases)
}

/// Turns `--topic NAME` into `NAME` if that is the `error`, and the command has such an argument. Returns
/// whether it did.
pub fn make_argument(root: &Command, arguments: &mut Vec<OsString>, error: &clap::Error) -> bool {
    let Some(unknown) = unknown_option(error) else { return false };
    let names = named(root, arguments).0.get_positionals().filter_map(Arg::get_value_names).flatten();
    let mut options = names.flat_map(|name| {
        FOR_ARGUMENTS.iter().filter(move |(it, _)| name == it).flat_map(|(_, options)| options)
    });
    if !options.any(|option| *option == unknown) {
        return false;
    }
    let rest = |argument: &OsString| Some(argument.to_str()?.strip_prefix(unknown)?.to_owned());
    let is_it = |rest: &String| rest.is_empty() || rest.starts_with('=') || unknown.len() == 2;
    let found = arguments
        .iter()
        .enumerate()
        .find_map(|(place, argument)| Some((place, rest(argument).filter(is_it)?)));
    let Some((place, rest)) = found else { return false };
    let value = Some(rest.strip_prefix('=').unwrap_or(&rest)).filter(|value| !value.is_empty());
    arguments.splice(place..=place, value.map(OsString::from));
    true
}

/// Names the right option or command in the error about an option of another tool.
pub fn with_hint(root: &Command, arguments: &[OsString], mut error: clap::Error) -> clap::Error {
    let has =
        |long: &str| named(root, arguments).0.get_arguments().any(|option| option.get_long() == Some(long));
    let options = arguments.iter().filter_map(|argument| argument.to_str()?.strip_prefix("--"));
    if let Some(below) = options.filter_map(|option| named(root, arguments).0.find_subcommand(option)).next()
    {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(below.get_name().to_owned()));
    }
    let nearest = NEAREST.iter().find(|(theirs, ours)| unknown_option(&error) == Some(theirs) && has(ours));
    if let Some((_, ours)) = nearest {
        error.remove(ContextKind::Suggested);
        error.insert(ContextKind::SuggestedArg, ContextValue::String(format!("--{ours}")));
    }
    if let Some(tip) = tip(&error, has) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Explains the mistakes for which the name of another option is no answer.
fn tip(error: &clap::Error, has: impl Fn(&str) -> bool) -> Option<&'static str> {
    let option = error.get(ContextKind::InvalidArg)?.to_string();
    let is_negative_number = option.parse::<i64>().is_ok();
    if has("exit-at-end") && (option.starts_with("--output ") || is_negative_number) {
        Some("-o is the format of the output; '--from' says where to start")
    } else if has("key-separator") && option == "-c" {
        Some("each line of stdin or of '--file' is a record; 'head -n N' limits their number")
    } else if has("key-separator") && option == "-1" {
        Some("without '--partition', the partition is chosen for each record")
    } else if has("exit-with-stdin") && !option.starts_with('-') {
        Some("a command to run comes after '--', as in 'ketcd dev -- pytest'")
    } else {
        None
    }
}

fn unknown_option(error: &clap::Error) -> Option<&str> {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(option))) => Some(option),
        _ => None,
    }
}
