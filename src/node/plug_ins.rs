//! Tells health about Java classes in the settings that would protect a Kafka broker, and that ketcd ignores.

use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::{PlugIn, Settings};

/// Returns the warning for the first plug-in with which the broker has started, and counts all of them.
pub fn ignored(settings: &Settings) -> Option<Problem> {
    let mut ignored = PlugIn::all_in(settings);
    ignored.retain(|plug_in| plug_in.repair().is_some());

    let first = ignored.first()?;
    let message = Message {
        fact: &format!(
            "the setting {} names {}, a Java class that ketcd cannot run",
            first.setting, first.class
        ),
        consequence: first.consequence(),
        repair: first.repair()?,
    };
    Some(message.of(ProblemKind::PlugInIgnored, ignored.len()))
}
