//! The command line of the program `ketcd`.
//!
//! [`main`] parses the arguments, runs the command, and turns its error into a message and an exit code.
//! There are three kinds of commands:
//!
//! | kind | modules |
//! |---|---|
//! | running a broker | [`run`] |
//! | asking or changing a cluster | [`topic`], [`group`], [`txn`], [`cluster`], [`security`], [`config`], [`apply`], [`why`], [`doctor`], [`perf`], [`mirror`] |
//! | working on files or on etcd, without a broker | [`log`], [`meta`], [`adopt`], [`export_kraft`] |
//!
//! The commands that talk to a broker use the plain Kafka protocol, so they work with any Kafka broker. This
//! crate has their options and their output. The requests that they share with the web UI are in
//! [`ketcd_operations`]. Loops over records are in [`ketcd_records`], [`ketcd_perf`] and [`ketcd_mirror`],
//! because a release build does not optimise this crate. The steps of an adoption are in [`ketcd_adoption`].
//!
//! Begin reading at [`args`], which lists the commands. Then read [`exit`], and [`client`], which has the
//! options with which a command reaches its cluster.
//!
//! # Output
//!
//! Data goes to stdout, and messages go to stderr. An error states its cause, its place and a remedy, and
//! each kind of error has an exit code ([`exit`]).
//!
//! Names and messages come from clients, brokers and files, so they may contain characters that control a
//! terminal. Therefore only three places in ketcd print, and each escapes control characters:
//! [`terminal::output`], [`ketcd_records`] and [`ketcd_base::telemetry::logging`]. Commands build their text
//! line by line with [`terminal::screen`], so that no name can begin a line of its own.
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]
#![allow(
    rustdoc::broken_intra_doc_links,
    reason = "doc comments of options are their help, with notations like HOST[:PORT]"
)]
// Only `output` prints: it escapes what could control a terminal.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod adopt;
mod aliases;
pub mod apply;
pub mod args;
pub mod client;
pub mod clients;
pub mod cluster;
pub mod config;
pub mod doctor;
pub mod exit;
pub mod export_kraft;
pub mod group;
mod guesses;
pub mod history;
mod kafka_tools;
pub mod limit;
pub mod log;
pub mod meta;
pub mod mirror;
pub mod perf;
pub(crate) mod prelude;
pub mod run;
pub mod security;
pub mod shell;
mod signals;
pub mod terminal;
pub mod topic;
pub mod txn;
pub mod version;
pub mod why;

use std::ffi::{OsStr, OsString};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

pub use args::{Cli, Command};
use clap::{CommandFactory as _, FromArgMatches as _};
pub use exit::Exit;
use ketcd_base::telemetry::stderr;
use ketcd_base::types::text::printable;
use ketcd_config::sources::environment::is_service_variable;
use ketcd_operations::wait;
use ketcd_operations::{Error, ErrorKind};
use ketcd_records::runtime::block_on;

/// Entry point: parses the arguments of the process, runs the command, prints errors, returns the exit code.
pub fn main(web_ui: run::WebUi) -> ExitCode {
    let arguments = help_as_option(std::env::args_os().collect());
    if let [_, command, of_tool @ ..] = &*arguments
        && command == "kafka-tool"
    {
        return kafka_tools::main(of_tool).into();
    }

    let cli = match parse(arguments.clone()) {
        Ok(cli) => cli,
        Err(error) => {
            // --help and --version also end here, with exit code 0.
            print_usage_error(&error, &arguments);
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(Exit::Usage.code()));
        }
    };
    // The panic hook has already printed the panic message on stderr.
    let ended = catch_unwind(AssertUnwindSafe(|| block_on(cli.command.run(web_ui))))
        .unwrap_or_else(|_| Err(Error::new(ErrorKind::Internal, "this is a bug in ketcd: please report it")));
    if let Err(error) = &ended
        && !exit::is_silent(error)
    {
        exit::print_error(error);
    }

    stderr::flush();
    ended.map_or_else(|error| Exit::from(error.kind), |()| Exit::Done).into()
}

/// clap repeats arguments as they are, so this prints its error for the escaped ones.
fn print_usage_error(error: &clap::Error, arguments: &[OsString]) {
    let escape = |argument: &OsString| printable(&argument.to_string_lossy()).as_ref().into();
    let escaped: Vec<OsString> = arguments.iter().map(escape).collect();
    if escaped == arguments {
        return drop(error.print());
    }
    match parse(escaped) {
        Err(error) => drop(error.print()),
        Ok(_) => terminal::output::messages(&terminal::screen::Screen::lines(&error.to_string())),
    }
}

fn parse(mut arguments: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = aliases::with_aliases(without_foreign_variables(Cli::command()));
    let mut matches = loop {
        match command.try_get_matches_from_mut(&arguments) {
            Ok(matches) => break matches,
            Err(error) if aliases::make_argument(&command, &mut arguments, &error) => {}
            Err(error) if error.use_stderr() && guesses::make_usual(&command, &mut arguments) => {}
            Err(error) => {
                let error = aliases::with_hint(&command, &arguments, error);
                return Err(guesses::with_safe_hint(&command, &arguments, error));
            }
        }
    };
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Options ignore a variable that is empty, or that Kubernetes sets for a Service:
/// `KETCD_PORT=tcp://10.0.0.1:9092`.
fn without_foreign_variables(command: clap::Command) -> clap::Command {
    let is_foreign = |name: &OsStr| {
        let value = std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        value.is_some_and(|value| value.is_empty() || is_service_variable(&name.to_string_lossy(), &value))
    };
    let command = command.mut_args(|option| {
        if option.get_env().is_some_and(is_foreign) { option.env(None::<&str>) } else { option }
    });
    command.mut_subcommands(without_foreign_variables)
}

/// `ketcd help topic create` means `ketcd topic create --help`.
fn help_as_option(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.get(1).is_some_and(|first| first == "help") {
        arguments.remove(1);
        arguments.push("--help".into());
    }
    arguments
}
