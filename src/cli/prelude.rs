//! What most commands use.

pub use serde::Serialize;
pub use serde_json::json;

pub use super::client::{Cluster, ConnectArgs, name_of};
pub use super::exit::{CliError, Exit, Outcome, check, first_error, successes};
pub use super::input::{confirm, key_value};
pub(crate) use super::output::message;
pub use super::output::{self, Format, OutputArgs, Progress, Table, count};
pub use super::screen::Screen;
pub use super::wait::retry;
pub use crate::admin::{text, topic_name};
pub use crate::protocol::error::ErrorCode;
pub use crate::protocol::peer::messages::metadata_response::MetadataResponseTopic;
pub use crate::protocol::peer::messages::*;

/// The options that most network commands have.
#[derive(Debug, Clone, clap::Args)]
pub struct CommonArgs {
    #[command(flatten)]
    pub connect: ConnectArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Declares the commands below another command: the options of each, and the function that runs it.
macro_rules! commands {
    ($(#[$about:meta])* $name:ident {
        $($(#[$help:meta])* $command:ident($options:ty) => $run:path,)+
    }) => {
        $(#[$about])*
        #[derive(Debug, clap::Subcommand)]
        pub enum $name {
            $($(#[$help])* $command($options),)+
        }

        impl $name {
            /// Runs the command.
            pub async fn run(self) -> Outcome {
                match self {
                    $(Self::$command(options) => $run(options).await,)+
                }
            }
        }
    };
}
pub(crate) use commands;
