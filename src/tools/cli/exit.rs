//! Exit codes, and errors that state cause, place and remedy.

use std::fmt;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use super::terminal::output;
use super::terminal::screen::Screen;
use crate::client::ClientError;
use crate::client::admin::{self, AdminError};
use crate::protocol::error::ErrorCode;

/// The exit codes of all commands (those above 3 are from `sysexits.h`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Done = 0,
    /// The command failed.
    Failure = 1,
    /// The command line is wrong.
    Usage = 2,
    /// `ketcd apply --dry-run`: the cluster differs from the files.
    Differs = 3,
    /// A broker or etcd is unreachable.
    Unreachable = 69,
    /// A bug in ketcd.
    Internal = 70,
    /// A temporary failure, try again later.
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

/// The result of a command, or the error to print.
pub type Outcome<T = ()> = Result<T, CliError>;

/// An error as the user sees it. Printed on stderr as
/// ```text
/// error: topic "orders" does not exist
///   --> localhost:9092
/// help: create it: ketcd topic create orders
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError {
    /// The code to exit with.
    pub exit: Exit,
    /// What is wrong, in one sentence.
    pub cause: String,
    /// Lines below the cause.
    pub details: Vec<String>,
    /// Where it happened: an address, a file, an option.
    pub place: Option<String>,
    /// What to do about it, one line each.
    pub remedies: Vec<String>,
    /// Print nothing: the reader of stdout closed the pipe, or the message is already on stderr.
    pub quiet: bool,
}

impl CliError {
    /// An error with the exit code `exit` and the message `cause`.
    pub fn new(exit: Exit, cause: impl Into<String>) -> Self {
        Self {
            exit,
            cause: cause.into(),
            details: Vec::new(),
            place: None,
            remedies: Vec::new(),
            quiet: false,
        }
    }

    /// An error with exit code 1.
    pub fn failure(cause: impl Into<String>) -> Self {
        Self::new(Exit::Failure, cause)
    }

    /// An error with exit code 2.
    pub fn usage(cause: impl Into<String>) -> Self {
        Self::new(Exit::Usage, cause)
    }

    /// The error for a file or a directory that cannot be written.
    pub fn cannot_write(path: &Path, error: &io::Error) -> Self {
        Self::failure(format!("cannot write: {error}")).at(path.display())
    }

    /// The error for a file or a directory that cannot be read.
    pub fn cannot_read(path: &Path, error: &io::Error) -> Self {
        Self::failure(format!("cannot read: {error}")).at(path.display())
    }

    /// Prints nothing: the message is on stderr or stdout already.
    pub fn silent(exit: Exit) -> Self {
        Self { quiet: true, ..Self::new(exit, "") }
    }

    /// Sets the place.
    pub fn at(mut self, place: impl ToString) -> Self {
        self.place = Some(place.to_string());
        self
    }

    /// Adds a help line.
    pub fn help(mut self, remedy: impl Into<String>) -> Self {
        self.remedies.push(remedy.into());
        self
    }

    /// Prints it on stderr.
    pub fn print(&self) {
        output::messages(&self.screen());
    }

    fn screen(&self) -> Screen {
        let mut screen = Screen::line(format!("error: {}", self.cause));
        screen += self.details.iter().map(|line| format!("  {line}")).collect();
        screen += self.place.iter().map(|place| format!("  --> {place}")).collect();
        for (index, remedy) in self.remedies.iter().enumerate() {
            screen.push(format!("{} {remedy}", if index == 0 { "help:" } else { "     " }));
        }
        screen
    }

    /// The error for an error code in a response: `what` has failed.
    pub fn from_code(what: impl fmt::Display, code: i16, message: Option<&str>) -> Self {
        let error = ErrorCode::from_code(code);
        // A producer may know a topic before the broker does. A person has named one that does not exist.
        let is_missing =
            matches!(error, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId));
        let may_pass = error.is_some_and(ErrorCode::retriable) && !is_missing;
        let exit = if may_pass { Exit::Temporary } else { Exit::Failure };
        let mut built = Self::new(exit, format!("{what}: {}", admin::reason(code, message)));
        built.remedies.extend(error.and_then(remedy_of).map(str::to_owned));
        built
    }
}

/// Fails with `what` if a response has an error code.
pub fn check(what: impl fmt::Display, code: i16, message: Option<&str>) -> Outcome {
    if code == ErrorCode::None.code() { Ok(()) } else { Err(CliError::from_code(what, code, message)) }
}

/// Help for an error code that a broker returned.
const fn remedy_of(error: ErrorCode) -> Option<&'static str> {
    match error {
        ErrorCode::UnknownTopicOrPartition => Some("list the topics: ketcd topic list"),
        ErrorCode::TopicAlreadyExists => Some(
            "show it: ketcd topic describe NAME; or ignore this error: ketcd topic create --if-not-exists",
        ),
        ErrorCode::InvalidReplicationFactor => Some(
            "start the brokers that are offline (ketcd cluster health), or use a lower replication factor",
        ),
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            Some("raise the topic's limit: ketcd topic alter NAME -c max.message.bytes=BYTES")
        }
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            Some("fewer replicas are in sync than min.insync.replicas asks for: ketcd cluster health")
        }
        ErrorCode::InvalidConfig => Some("what a key means and allows: ketcd config explain KEY"),
        ErrorCode::GroupIdNotFound => Some("list the groups: ketcd group list"),
        ErrorCode::NonEmptyGroup => {
            Some("stop its consumers first; list the members: ketcd group describe GROUP")
        }
        ErrorCode::GroupSubscribedToTopic => {
            Some("a member reads the topic: ketcd group describe GROUP; stop it first")
        }
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => Some(
            "no ACL gives this user the permission: ketcd acl list --user USER; the broker logs what it denied",
        ),
        ErrorCode::KafkaStorageError => Some(
            "the broker's disk is full or failed, or the bucket of a tiered topic cannot be used: ketcd cluster health",
        ),
        _ => None,
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.screen())
    }
}

/// The results without an error, and the first error; the others are printed.
pub fn successes<T>(results: impl IntoIterator<Item = Outcome<T>>) -> (Vec<T>, Outcome) {
    let (mut values, mut ended) = (Vec::new(), Ok(()));
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) if ended.is_ok() => ended = Err(error),
            Err(error) => error.print(),
        }
    }
    (values, ended)
}

/// The first error of several results; the others are printed.
pub fn first_error(results: impl IntoIterator<Item = Outcome>) -> Outcome {
    successes(results).1
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        let remedies: &[&str] = match &error {
            ClientError::Refused { .. } => &[
                "start a broker there: ketcd dev",
                "or name another one: -b HOST:PORT, or KETCD_BROKERS=HOST:PORT",
            ],
            ClientError::Unresolved { .. } => &[
                "name a broker that this machine can resolve: -b HOST:PORT",
                "if the name came from a broker's metadata, its advertised.listeners must be a name that clients know",
            ],
            ClientError::ConnectTimeout { .. } => &[
                "is the address reachable from here (firewall, advertised.listeners)? --timeout waits longer",
            ],
            ClientError::LooksLikeTls { .. } => {
                &["this listener requires TLS: -X security.protocol=SSL, or SASL_SSL with a user"]
            }
            ClientError::Tls { .. } => &[
                "name the CA certificate that signed the broker's TLS certificate: -X ssl.truststore.location=FILE",
                "the broker's name must be in its certificate; -X ssl.endpoint.identification.algorithm= skips that check",
            ],
            ClientError::Login { .. } => &[
                "check the SASL credentials: -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=USER -X sasl.password=PASSWORD",
            ],
            ClientError::LooksLikeHttp { .. } => {
                &["that port serves HTTP; a broker's Kafka port is usually 9092"]
            }
            ClientError::Closed { .. } => &[
                "the listener may require TLS or SASL: check -X security.protocol; or this is not a Kafka port, which is usually 9092",
            ],
            ClientError::Timeout { .. } => {
                &["--timeout waits longer; `ketcd cluster health` checks the brokers"]
            }
            ClientError::FrameTooLarge { .. }
            | ClientError::WrongCorrelation { .. }
            | ClientError::Undecodable { .. } => &["is it a Kafka broker that listens there?"],
            ClientError::NotServed { .. } => &["the broker is too old or too new for this command"],
            ClientError::Unencodable { .. } | ClientError::Io { .. } => &[],
        };
        let exit = match &error {
            ClientError::Unencodable { .. } => Exit::Internal,
            error if error.is_unreachable() => Exit::Unreachable,
            _ => Exit::Failure,
        };
        remedies.iter().fold(Self::new(exit, error.to_string()), |built, remedy| built.help(*remedy))
    }
}

impl From<AdminError> for CliError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::BrokerConn(error) => error.into(),
            AdminError::Refused { what, code, message, by } => {
                Self::from_code(what, code, message.as_deref()).at(by)
            }
        }
    }
}

impl From<io::Error> for CliError {
    /// An error of writing to stdout. A closed pipe is not reported.
    fn from(error: io::Error) -> Self {
        let quiet = error.kind() == io::ErrorKind::BrokenPipe;
        let exit = if quiet { Exit::Done } else { Exit::Failure };
        Self { quiet, ..Self::new(exit, error.to_string()) }
    }
}

impl From<serde_json::Error> for CliError {
    fn from(error: serde_json::Error) -> Self {
        match error.io_error_kind() {
            Some(kind) => io::Error::from(kind).into(),
            None => Self::new(Exit::Internal, format!("the output cannot be written as JSON: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_prints_cause_place_and_help() {
        let error = CliError::failure("topic \"x\" does not exist").at("localhost:9092").help("a").help("b");
        assert_eq!(
            error.to_string(),
            "error: topic \"x\" does not exist\n  --> localhost:9092\nhelp: a\n      b\n"
        );
    }

    #[test]
    fn refused_connection_exits_with_69_and_broken_pipe_exits_silently_with_0() {
        let refused = CliError::from(ClientError::Refused { address: "localhost:9092".into() });
        assert_eq!(refused.exit.code(), 69);
        assert!(refused.to_string().contains("ketcd dev"), "{refused}");
        let pipe = CliError::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(pipe.quiet && pipe.exit.code() == 0);
    }

    #[test]
    fn retriable_broker_error_exits_with_75_and_others_with_1() {
        assert_eq!(
            CliError::from_code("produce", ErrorCode::NotLeaderOrFollower.code(), None).exit.code(),
            75
        );
        let exists = CliError::from_code("create", ErrorCode::TopicAlreadyExists.code(), Some("mine"));
        assert_eq!(exists.exit.code(), 1);
        assert!(exists.cause.contains("TOPIC_ALREADY_EXISTS (mine)"), "{exists}");
    }
}
