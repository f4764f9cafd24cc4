//! What most commands use.

pub use serde::Serialize;
pub use serde_json::json;

pub use super::client::{Cluster, ConnectArgs, name_of};
pub use super::exit::{CliError, Exit, Outcome, check, first_error, successes};
pub use super::terminal::input::{confirm, key_value};
pub(crate) use super::terminal::output::message;
pub use super::terminal::output::{self, Format, OutputArgs, Progress, Table, count};
pub use super::terminal::screen::Screen;
pub use super::wait::retry;
pub use crate::client::admin::{text, topic_name};
pub use crate::client::messages::metadata_response::MetadataResponseTopic;
pub use crate::client::messages::*;
pub use crate::protocol::error::ErrorCode;

/// The options that most network commands have.
#[derive(Debug, Clone, clap::Args)]
pub struct CommonArgs {
    #[command(flatten)]
    pub connect: ConnectArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Declares the commands below another command: the options of each, and the function that runs it. A command with `[name]`
/// also gets that parameter.
macro_rules! commands {
    ($(#[$about:meta])* $name:ident $(($parameter:ident: $type:ty))? {
        $($(#[$help:meta])* $command:ident($options:ty) => $run:path $([$argument:ident])?,)+
    }) => {
        $(#[$about])*
        #[derive(Debug, clap::Subcommand)]
        pub enum $name {
            $($(#[$help])* $command($options),)+
        }

        impl $name {
            /// Runs the command.
            pub async fn run(self $(, $parameter: $type)?) -> Outcome {
                match self {
                    $(Self::$command(options) => $run(options $(, $argument)?).await,)+
                }
            }
        }
    };
}
pub(crate) use commands;
