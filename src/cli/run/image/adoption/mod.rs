//! `KETCD_ADOPT`: the container adopts the volume of a single broker of Apache Kafka, or gives it back.
//!
//! The volume is often Kafka's log directory itself, and hard links cannot leave it. So ketcd's log directory
//! is a folder inside of Kafka's, while the container's `log.dirs` stays as it was for Kafka.
//!
//! # Example
//!
//! The container has `log.dirs=/data`.
//!
//! 1. With `KETCD_ADOPT=true`, the first start writes `/data/ketcd`, and serves it.
//! 2. Each later start finds `/data/ketcd`, and serves it. Kafka refuses to start because of that folder, so
//!    it cannot serve outdated records by accident.
//! 3. With `KETCD_ADOPT=undo`, the container moves the folder to where Kafka ignores it, and ends. Kafka can
//!    start again, and the next start of ketcd is a first start.

mod directories;
pub mod undo;

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_config::LoadOptions;

pub use self::directories::{LogDirectories, State};
use crate::adopt::adopt_single_broker;
use crate::prelude::*;

const VARIABLE: &str = "KETCD_ADOPT";
const UNDO_COMMAND: &str = "docker compose run --rm -e KETCD_ADOPT=undo SERVICE";
const MANUAL: &str = "docs/compose.md#keep-kafkas-data";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the value of `KETCD_ADOPT` asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Nothing,
    Adopt,
    Undo,
}

impl Request {
    pub fn of(variables: &BTreeMap<String, String>) -> Outcome<Self> {
        let value = variables.get(VARIABLE).map_or("", |value| value.trim());
        match value.to_ascii_lowercase().as_str() {
            "" | "false" => Ok(Self::Nothing),
            "true" => Ok(Self::Adopt),
            "undo" => Ok(Self::Undo),
            _ => Err(refusal(format!("{VARIABLE} is {value:?}, but must be true, false or undo"))),
        }
    }

    /// Fails if the volume needs an adoption that the user has not allowed.
    pub fn check(self, directories: &LogDirectories, state: State) -> Outcome {
        match (self, state) {
            (Self::Adopt, State::Empty) => {
                if let Some(found) = directories.unnamed_of_kafka() {
                    return Err(refusal(format!(
                        "Kafka's data is in {found}, but log.dirs is {directories}"
                    ))
                    .help(format!("to adopt it, set KAFKA_LOG_DIRS={found}"))
                    .help(format!("to start empty, remove {VARIABLE}")));
                }

                message!("{VARIABLE}: {directories} has no data of Apache Kafka, so the broker starts empty");
                Ok(())
            }
            (Self::Adopt, State::OfKetcd) => {
                if let Some(found) = directories.unnamed_of_kafka() {
                    message!(
                        "warning: Kafka's data in {found} is not adopted, because log.dirs is {directories}"
                    );
                }
                Ok(())
            }
            (Self::Nothing, State::OfKafka) => {
                Err(refusal("this is a log directory of Apache Kafka, which is left as it is")
                    .at(directories)
                    .help(format!(
                        "if Kafka had only this broker, set {VARIABLE}=true to keep its topics and offsets \
                         ({MANUAL})"
                    ))
                    .help("for several brokers, see docs/migration.md"))
            }
            (Self::Nothing, State::Interrupted) => {
                Err(refusal("the adoption of this log directory was interrupted")
                    .at(directories)
                    .help(format!("to finish it, set {VARIABLE}=true"))
                    .help(format!("to return to Kafka: {UNDO_COMMAND}")))
            }
            _ => Ok(()),
        }
    }
}

/// Adopts the `directories`, whose folders `options` must name in `log.dirs`.
///
/// Compose may start ZooKeeper after this container, and ZooKeeper lists a killed broker until its session
/// expires. This function waits for both.
pub async fn adopt(options: &LoadOptions, directories: &LogDirectories) -> Outcome {
    directories.check_all_are_of_kafka()?;

    let mut reported = None;
    while let Err(error) = try_to_adopt(options, directories).await {
        if ![ErrorKind::Unreachable, ErrorKind::Temporary].contains(&error.kind) {
            return Err(error);
        }
        if reported.as_ref() != Some(&error) {
            report_waiting(&error);
            reported = Some(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }

    message!("The volume is adopted. Kafka's files are unchanged, and take space until you remove them.");
    message!("  to return to Kafka: {UNDO_COMMAND}");
    message!("  to stay with ketcd: ketcd adopt --remove-old --data {} --yes", directories.for_broker());
    Ok(())
}

async fn try_to_adopt(options: &LoadOptions, directories: &LogDirectories) -> Outcome {
    let folders = directories.create_folders()?;
    adopt_single_broker(options, &directories.of_kafka(), folders.paths()).await
}

fn report_waiting(error: &Error) {
    message!("the adoption waits: {}", error.cause);
    for line in error.details.iter().chain(&error.remedies) {
        message!("  {line}");
    }
}

fn refusal(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidConfig, cause)
}
