//! Errors that state cause, place and remedy.

use std::fmt;
use std::io;
use std::path::Path;

use ketcd_client::ClientError;
use ketcd_client::requests::reports::ReportError;
use ketcd_client::requests::{self, AdminError};
use ketcd_protocol::error::ErrorCode;

/// The result of an operation, or the error to show.
pub type Outcome<T = ()> = Result<T, Error>;

/// What has happened. The commands turn it into an exit code, and the web UI into an HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The operation was refused or cannot be done, and another attempt would end in the same way.
    Failed,
    /// What the user has entered is wrong.
    InvalidInput,
    /// The configuration of a broker is wrong.
    InvalidConfig,
    /// The cluster differs from the files that it was compared with.
    Differs,
    /// A broker or etcd does not respond.
    Unreachable,
    /// A later attempt may succeed.
    Temporary,
    /// The reader of the output wants no more of it.
    OutputClosed,
    /// ketcd has a bug.
    Internal,
}

/// An error as the user sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    /// What is wrong, in one sentence.
    pub cause: String,
    /// The error code of the response that has caused it, if Kafka knows that code.
    pub code: Option<ErrorCode>,
    /// Lines below the cause.
    pub details: Vec<String>,
    /// Where it happened: an address, a file, an option.
    pub place: Option<String>,
    /// What to do about it, one line each.
    pub remedies: Vec<String>,
    /// The user has been told already, so only the kind matters.
    pub is_reported: bool,
    /// No broker could be connected to, and nothing shows that a setting of the client is wrong.
    pub is_outage: bool,
}

impl Error {
    pub fn new(kind: ErrorKind, cause: impl Into<String>) -> Self {
        Self {
            kind,
            cause: cause.into(),
            code: None,
            details: Vec::new(),
            place: None,
            remedies: Vec::new(),
            is_reported: false,
            is_outage: false,
        }
    }

    /// An error of the kind [`ErrorKind::Failed`].
    pub fn failure(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, cause)
    }

    /// An error of the kind [`ErrorKind::InvalidInput`].
    pub fn invalid(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, cause)
    }

    /// The error for a file or a directory that cannot be written.
    pub fn cannot_write(path: &Path, error: &io::Error) -> Self {
        Self::failure(format!("cannot write: {error}")).at(path.display())
    }

    /// The error for a file or a directory that cannot be read.
    pub fn cannot_read(path: &Path, error: &io::Error) -> Self {
        Self::failure(format!("cannot read: {error}")).at(path.display())
    }

    /// An error without a text, for something that the user has been told already.
    pub fn reported(kind: ErrorKind) -> Self {
        Self { is_reported: true, ..Self::new(kind, "") }
    }

    /// Whether a broker has answered with this error code.
    pub fn is(&self, code: ErrorCode) -> bool {
        self.code == Some(code)
    }

    /// Whether the request that has failed with this error may have had its effect anyway, or may still have
    /// it.
    pub fn may_have_had_effect(&self) -> bool {
        let codes = [
            ErrorCode::RequestTimedOut,
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::NotLeaderOrFollower,
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::NotCoordinator,
        ];
        self.kind == ErrorKind::Unreachable || codes.into_iter().any(|code| self.is(code))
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

    /// The error for an error code in a response: `what` has failed.
    pub fn from_code(what: impl fmt::Display, code: i16, message: Option<&str>) -> Self {
        let error = ErrorCode::from_code(code);
        // A producer may know a topic before the broker does. A person has named one that does not exist.
        let is_missing =
            matches!(error, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId));
        let may_pass = error.is_some_and(ErrorCode::retriable) && !is_missing;
        let kind = if may_pass { ErrorKind::Temporary } else { ErrorKind::Failed };
        let mut built = Self::new(kind, format!("{what}: {}", requests::reason(code, message)));
        built.code = error;
        built.remedies.extend(error.and_then(remedy_of).map(str::to_owned));
        built
    }

    /// Adapts the help to an error `code` in the response to a Produce request for `topic`. There,
    /// POLICY_VIOLATION means that the topic is a mirror, or that its prefix is over a limit of bytes.
    pub fn of_produce(mut self, topic: &str, code: i16) -> Self {
        if code == ErrorCode::PolicyViolation.code() {
            self.remedies = vec![if self.cause.contains("read-only mirror") {
                format!(
                    "write to the topic in the source cluster, or end the mirroring: ketcd mirror promote \
                     {topic} --from SOURCE"
                )
            } else {
                format!("delete old records: ketcd topic trim {topic} --before TIME")
            }];
        }
        self
    }
}

/// Fails with `what` if a response has an error code.
pub fn check(what: impl fmt::Display, code: i16, message: Option<&str>) -> Outcome {
    if code == ErrorCode::None.code() { Ok(()) } else { Err(Error::from_code(what, code, message)) }
}

/// Help for an error code that a broker returned.
const fn remedy_of(error: ErrorCode) -> Option<&'static str> {
    match error {
        ErrorCode::UnknownTopicOrPartition => Some("list the topics: ketcd topic list"),
        ErrorCode::TopicAlreadyExists => Some(
            "show it: ketcd topic describe NAME; or ignore this error: ketcd topic create --if-not-exists",
        ),
        ErrorCode::InvalidReplicationFactor => {
            Some("add brokers, or use a lower replication factor; list the brokers: ketcd cluster")
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
            Some("raise the topic's limit: ketcd topic alter NAME -c max.message.bytes=BYTES")
        }
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            Some("fewer replicas are in sync than min.insync.replicas asks for: ketcd cluster health")
        }
        ErrorCode::PreferredLeaderNotAvailable => Some(
            "repeat the election when the preferred replica is in sync again; ketcd cluster health says what \
             it needs",
        ),
        ErrorCode::InvalidConfig => Some("what a key means and allows: ketcd config explain KEY"),
        ErrorCode::SecurityDisabled => {
            Some("authorizer.class.name in the settings of the brokers enables ACLs")
        }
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
            "no ACL gives this user the permission: ketcd acl list --user USER; the broker logs what \
             it denied",
        ),
        ErrorCode::KafkaStorageError => Some(
            "the broker's disk is full or failed, or the bucket of a tiered topic cannot be used: ketcd \
             cluster health",
        ),
        ErrorCode::PolicyViolation => Some(
            "a limit or a setting forbids this; list them: ketcd limit list; ketcd config describe --all",
        ),
        ErrorCode::TopicDeletionDisabled => Some(
            "the brokers have delete.topic.enable=false; to delete only the records: ketcd topic trim NAME \
             --before end",
        ),
        ErrorCode::InvalidRecord => {
            Some("a compacted topic needs a key for each record: --key KEY, or -k SEPARATOR")
        }
        ErrorCode::InvalidTimestamp => Some(
            "the topic limits timestamps with message.timestamp.before.max.ms and \
             message.timestamp.after.max.ms; check the producer's clock",
        ),
        ErrorCode::InvalidPartitions => Some(
            "a topic has at least one partition, and their number can only grow: ketcd topic describe NAME",
        ),
        ErrorCode::InvalidReplicaAssignment => Some("list the brokers: ketcd cluster brokers"),
        ErrorCode::OffsetOutOfRange => Some("show the first and the last offsets: ketcd topic describe NAME"),
        ErrorCode::TransactionalIdNotFound => Some("list the transactional ids: ketcd txn list"),
        ErrorCode::LeaderNotAvailable | ErrorCode::EligibleLeadersNotAvailable => {
            Some("a partition has no leader; find out why: ketcd cluster health")
        }
        ErrorCode::CoordinatorNotAvailable => Some(
            "the coordinator's partition has no leader, or too few of its brokers are running; find out why: \
             ketcd cluster health",
        ),
        ErrorCode::ThrottlingQuotaExceeded => Some("try again later, or raise the quota: ketcd quota list"),
        _ => None,
    }
}

/// Only the cause: the commands and the web UI each have their own form for the rest.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        let remedies: &[&str] = match &error {
            ClientError::Refused { .. } => &[
                "start the broker there; on a developer's machine: ketcd dev",
                "or name another one: -b HOST:PORT, or KETCD_BROKERS=HOST:PORT",
            ],
            ClientError::Unresolved { .. } => &[
                "name a broker that this machine can resolve: -b HOST:PORT",
                "if the name came from a broker's metadata, its advertised.listeners must be a name that \
                 clients know",
            ],
            ClientError::ConnectTimeout { .. } => &[
                "is the address reachable from here (firewall, advertised.listeners)? --timeout waits longer",
            ],
            ClientError::LooksLikeTls { .. } => {
                &["this listener requires TLS: -X security.protocol=SSL, or SASL_SSL with a user"]
            }
            ClientError::Tls { .. } => &[
                "name the CA certificate that signed the broker's TLS certificate: -X \
                 ssl.truststore.location=FILE",
                "the broker's name must be in its certificate; -X ssl.endpoint.identification.algorithm= \
                 skips that check",
            ],
            ClientError::Login { .. } => {
                &["check the SASL credentials: -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=USER -X \
                 sasl.password=PASSWORD"]
            }
            ClientError::LooksLikeHttp { .. } => {
                &["that port serves HTTP; a broker's Kafka port is usually 9092"]
            }
            ClientError::Closed { .. } => {
                &["the listener may require TLS or SASL: check -X security.protocol; or this is not a Kafka \
                 port, which is usually 9092"]
            }
            ClientError::Timeout { .. } => {
                &["--timeout waits longer; `ketcd cluster health` checks the brokers"]
            }
            ClientError::FrameTooLarge { .. }
            | ClientError::WrongCorrelation { .. }
            | ClientError::Undecodable { .. } => &["is it a Kafka broker that listens there?"],
            ClientError::NotServed { .. } => &["the broker is too old or too new for this command"],
            ClientError::Unencodable { .. } | ClientError::Io { .. } => &[],
        };
        let kind = match &error {
            ClientError::Unencodable { .. } => ErrorKind::Internal,
            error if error.is_unreachable() => ErrorKind::Unreachable,
            _ => ErrorKind::Failed,
        };
        remedies.iter().fold(Self::new(kind, error.to_string()), |built, remedy| built.help(*remedy))
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::BrokerConn(error) => error.into(),
            AdminError::Refused { what, code, message, by } => {
                Self::from_code(what, code, message.as_deref()).at(by)
            }
        }
    }
}

impl From<ReportError> for Error {
    fn from(error: ReportError) -> Self {
        match error {
            ReportError::Failed(error) => error.into(),
            ReportError::NotSupported(_) => {
                Self::failure(error.to_string()).help("this needs a broker of ketcd")
            }
            ReportError::Unreadable(..) => Self::failure(error.to_string()),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let is_closed = error.kind() == io::ErrorKind::BrokenPipe;
        let kind = if is_closed { ErrorKind::OutputClosed } else { ErrorKind::Failed };
        Self::new(kind, error.to_string())
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        match error.io_error_kind() {
            Some(kind) => io::Error::from(kind).into(),
            None => Self::new(ErrorKind::Internal, format!("the output cannot be written as JSON: {error}")),
        }
    }
}
