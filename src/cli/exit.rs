//! How a command ends: the exit code for each kind of error, and the error on stderr.

use std::process::ExitCode;

use ketcd_operations::{Error, ErrorKind, Outcome};

use super::terminal::output;
use super::terminal::screen::Screen;

/// The exit codes of all commands (those above 3 are from `sysexits.h`). The comments of the variants are a
/// table in `docs/commands.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command has succeeded.
    Done = 0,
    /// The command has failed, or `ketcd cluster health` has found a problem.
    Failure = 1,
    /// The command line is wrong.
    Usage = 2,
    /// `ketcd apply --dry-run` has found that the cluster differs from the files.
    Differs = 3,
    /// A broker or etcd is unreachable.
    Unreachable = 69,
    /// ketcd has a bug.
    Internal = 70,
    /// The failure is temporary: try again later.
    Temporary = 75,
    /// The configuration is wrong.
    Config = 78,
}

impl Exit {
    pub const fn code(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::OutputClosed => Self::Done,
            ErrorKind::Failed => Self::Failure,
            ErrorKind::InvalidInput => Self::Usage,
            ErrorKind::Differs => Self::Differs,
            ErrorKind::Unreachable => Self::Unreachable,
            ErrorKind::Internal => Self::Internal,
            ErrorKind::Temporary => Self::Temporary,
            ErrorKind::InvalidConfig => Self::Config,
        }
    }
}

/// Whether a command ends with this error without printing it.
pub fn is_silent(error: &Error) -> bool {
    error.is_reported || error.kind == ErrorKind::OutputClosed
}

/// Prints an error on stderr as
/// ```text
/// error: topic "orders" does not exist
///   --> localhost:9092
/// help: create it: ketcd topic create orders
/// ```
pub fn print_error(error: &Error) {
    output::messages(&screen(error));
}

fn screen(error: &Error) -> Screen {
    let mut screen = Screen::line(format!("error: {}", error.cause));
    screen += error.details.iter().map(|line| format!("  {line}")).collect();
    screen += error.place.iter().map(|place| format!("  --> {place}")).collect();
    for (index, remedy) in error.remedies.iter().enumerate() {
        screen.push(format!("{} {remedy}", if index == 0 { "help:" } else { "     " }));
    }
    screen
}

/// The results without an error, and the first error; the others are printed.
pub fn successes<T>(results: impl IntoIterator<Item = Outcome<T>>) -> (Vec<T>, Outcome) {
    let mut values = Vec::new();
    let mut ended = Ok(());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) if ended.is_ok() => ended = Err(error),
            Err(error) => print_error(&error),
        }
    }
    (values, ended)
}

/// The first error of several results; the others are printed.
pub fn first_error(results: impl IntoIterator<Item = Outcome>) -> Outcome {
    successes(results).1
}

#[cfg(test)]
mod tests {
    use std::io;

    use ketcd_client::ClientError;
    use ketcd_protocol::error::ErrorCode;

    use super::*;

    #[test]
    fn error_prints_cause_place_and_help() {
        let error = Error::failure("topic \"x\" does not exist").at("localhost:9092").help("a").help("b");
        assert_eq!(
            screen(&error),
            "error: topic \"x\" does not exist\n  --> localhost:9092\nhelp: a\n      b\n"
        );
    }

    #[test]
    fn refused_connection_exits_with_69_and_broken_pipe_exits_silently_with_0() {
        let refused = Error::from(ClientError::Refused { address: "localhost:9092".into() });
        assert_eq!(Exit::from(refused.kind).code(), 69);
        assert!(screen(&refused).contains("ketcd dev"), "{refused}");
        let pipe = Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(is_silent(&pipe) && Exit::from(pipe.kind).code() == 0);
    }

    #[test]
    fn retriable_broker_error_exits_with_75_and_others_with_1() {
        assert_eq!(
            Exit::from(Error::from_code("produce", ErrorCode::NotLeaderOrFollower.code(), None).kind).code(),
            75
        );
        let exists = Error::from_code("create", ErrorCode::TopicAlreadyExists.code(), Some("mine"));
        assert_eq!(Exit::from(exists.kind).code(), 1);
        assert!(exists.cause.contains("TOPIC_ALREADY_EXISTS (mine)"), "{exists}");
    }
}
