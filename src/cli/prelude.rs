//! What most commands use.

pub use ketcd_operations::prelude::*;
pub use serde_json::json;

pub use super::client::{
    ConnectArgs, check_before_deleting, connect, connect_and_confirm, connect_to_delete,
};
pub use super::exit::{first_error, print_error, successes};
pub use super::terminal::input::{confirm, key_value};
pub(crate) use super::terminal::output::message;
pub use super::terminal::output::{self, Format, OutputArgs, Progress, Table};
pub use super::terminal::screen::Screen;

/// The options that most network commands have.
#[derive(Debug, Clone, clap::Args)]
pub struct CommonArgs {
    #[command(flatten)]
    pub connect: ConnectArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Declares the commands below another command: the options of each, and the function that runs it. A command
/// with `[name]` also gets that parameter.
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
            /// Runs the command. Its future is boxed, so that a poll does not pass the stack frame of all
            /// commands together.
            pub fn run(
                self $(, $parameter: $type)?
            ) -> futures_util::future::LocalBoxFuture<'static, Outcome> {
                match self {
                    $(Self::$command(options) => Box::pin($run(options $(, $argument)?)),)+
                }
            }
        }
    };
}
pub(crate) use commands;
