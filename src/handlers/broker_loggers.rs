//! The resource type "broker logger" of DescribeConfigs and IncrementalAlterConfigs (KIP-412). The name of
//! the resource is this broker's id, its keys are loggers, and their values are levels.
//!
//! As in Kafka, the levels belong to the process and end with it. A change therefore works without etcd.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::telemetry::loggers::{Level, LevelChange, ROOT, name_of, parent};
use ketcd_base::telemetry::logging::LogLevel;
use ketcd_base::types::shortened;
use ketcd_broker::admin::configs::ConfigChange;
use ketcd_broker::errors::ApiError;
use ketcd_config::{AlterOp, Change};
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::RequestContext;

/// The most characters of a client's text that an error message repeats.
const QUOTED_CHARS_MAX: usize = 200;

/// Each logger with its level. A program that has set up a log of its own has no loggers here.
pub fn describe(
    context: &RequestContext,
    access: &Access,
    broker: &str,
) -> Result<BTreeMap<String, Level>, ApiError> {
    access.cluster(Operation::DescribeConfigs)?;
    check_is_this_broker(context, broker)?;
    Ok(LogLevel::of_process().map(LogLevel::loggers).unwrap_or_default())
}

/// Makes all changes of levels, or none if one of them is invalid.
pub fn alter(
    context: &RequestContext,
    access: &Access,
    broker: &str,
    change: &ConfigChange,
    validate_only: bool,
) -> Result<(), ApiError> {
    if change.replace {
        return Err(ApiError::invalid("AlterConfigs cannot change loggers: use IncrementalAlterConfigs"));
    }
    access.cluster(Operation::AlterConfigs)?;
    check_is_this_broker(context, broker)?;

    let log = LogLevel::of_process().ok_or_else(|| {
        invalid_config("this broker has no loggers: the program that runs it has set up a log of its own")
    })?;
    let changes = checked(&change.keys, &log.loggers())?;
    if validate_only || changes.is_empty() {
        return Ok(());
    }

    let who = context.who();
    let what = description(broker, &changes);
    log.change(&changes, &who, &what).map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error))?;
    context.broker.cx.metadata.add_to_trail(&who, &what, 0);
    Ok(())
}

fn check_is_this_broker(context: &RequestContext, broker: &str) -> Result<(), ApiError> {
    let id = context.broker.id();
    if broker != id.to_string() {
        return Err(ApiError::invalid(format!(
            "broker {id} has only its own loggers, and not those of {}: ask each broker under its id",
            quoted(broker)
        )));
    }
    Ok(())
}

fn checked<'a>(
    changes: &'a [Change],
    loggers: &BTreeMap<String, Level>,
) -> Result<Vec<LevelChange<'a>>, ApiError> {
    let mut seen = BTreeSet::new();
    let mut levels = Vec::new();
    for change in changes {
        let logger = change.name.as_str();
        if !seen.insert(name_of(logger)) {
            return Err(ApiError::invalid(format!("logger {logger} occurs twice in the request")));
        }

        let level = new_level(change)?;
        check_exists(logger, loggers)?;
        levels.push((logger, level));
    }
    Ok(levels)
}

/// The level that `change` sets, or `None` if it deletes one.
fn new_level(change: &Change) -> Result<Option<Level>, ApiError> {
    match (change.op, &change.value) {
        (AlterOp::Set, Some(name)) => level_named(name).map(Some),
        (AlterOp::Set, None) => Err(ApiError::invalid(format!("{} needs a level", quoted(&change.name)))),
        (AlterOp::Delete, _) if change.name == ROOT => {
            Err(ApiError::invalid("the logger root always has a level: set it to another one, such as INFO"))
        }
        (AlterOp::Delete, _) => Ok(None),
        (AlterOp::Append | AlterOp::Subtract, _) => {
            Err(ApiError::invalid("a level is not a list: it can only be set or deleted"))
        }
    }
}

fn level_named(name: &str) -> Result<Level, ApiError> {
    Level::SETTABLE.into_iter().find(|level| level.name() == name).ok_or_else(|| {
        let levels = Level::SETTABLE.map(Level::name).join(", ");
        invalid_config(&format!("{} is not a level: use one of {levels}", quoted(name)))
    })
}

fn check_exists(logger: &str, loggers: &BTreeMap<String, Level>) -> Result<(), ApiError> {
    // Log lines and filters write a module with colons, so operators may do that here too.
    let name = name_of(logger);
    if loggers.contains_key(&name) {
        return Ok(());
    }

    // A log line names its module in full, which may be deeper than any logger.
    let nearest = parent(&name, loggers.keys().map(String::as_str));
    Err(invalid_config(&format!(
        "{} is not a logger: the logger above it is {nearest}, and ketcd config describe --loggers --all \
         lists all",
        quoted(logger)
    )))
}

/// The description for the log and for the audit trail.
fn description(broker: &str, changes: &[LevelChange<'_>]) -> String {
    let changes = changes.iter().map(|(logger, level)| match level {
        Some(level) => format!("{logger}={level}"),
        None => format!("unset {logger}"),
    });
    format!("changed log levels of broker {broker}: {}", changes.collect::<Vec<_>>().join(", "))
}

fn invalid_config(message: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message)
}

fn quoted(text: &str) -> String {
    format!("{:?}", shortened(text, QUOTED_CHARS_MAX))
}
