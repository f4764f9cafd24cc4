//! Keeps the brokers of `ketcd dev` until a signal, the end of the input, or the end of the user's command.

use std::io;
use std::process::Command;

use ketcd_base::info;
use tokio::signal::unix::SignalKind;
use tokio::sync::mpsc;

use super::DevArgs;
use super::ready::Ready;
use crate::cli::prelude::*;
use crate::cli::signals::listen_for;
use crate::config::initial_topics::InitialTopic;
use crate::sys::child::{Child, Ended};
use crate::sys::host;
use crate::sys::signals::{Signal, Signals};

/// The exit codes of shells.
const NOT_EXECUTABLE: Ended = Ended::Code(126);
const NOT_FOUND: Ended = Ended::Code(127);

pub struct Supervisor {
    topics: Vec<InitialTopic>,
    prints_json: bool,
    signals: Signals,
    /// Gets one message at the end of the input, if that stops the brokers.
    end_of_input: mpsc::Receiver<()>,
    /// Until it is started.
    command: Option<Command>,
    ended: Option<Ended>,
}

impl Supervisor {
    pub fn new(args: &DevArgs) -> Outcome<Self> {
        let topics = InitialTopic::parse_list(&args.topics.join(","))
            .map_err(|why| Error::invalid(format!("--topic {why}")))?;

        let command = args.command.split_first().map(|(program, arguments)| {
            let mut command = Command::new(program);
            command.args(arguments);
            host::keep_limits_for(&mut command);
            command
        });
        let mut signals = vec![Signal::TERM, Signal::INT, Signal::HUP];
        if command.is_some() {
            signals.extend([Signal::QUIT, Signal::USR1, Signal::USR2]);
        }

        let (sender, end_of_input) = mpsc::channel(1);
        if args.exit_with_stdin {
            std::thread::Builder::new().spawn(move || {
                // An input that cannot be read has ended too.
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                sender.try_send(())
            })?;
        }

        let signals = Signals::listen(&signals)?;
        Ok(Self { topics, prints_json: args.output.is_some(), signals, end_of_input, command, ended: None })
    }

    /// Waits for a reason to stop, and returns its name.
    pub async fn until_stop(&mut self) -> &'static str {
        tokio::select! {
            Some(()) = self.end_of_input.recv() => "the end of the input",
            received = self.signals.recv() => received.name(),
        }
    }

    /// Gives the brokers to their user, and returns when they are to stop.
    pub async fn serve(&mut self, ready: &Ready, screen: &str) -> Outcome {
        let topics = std::mem::take(&mut self.topics);
        tokio::select! {
            biased;
            created = ready.create_topics(&topics) => created?,
            _ = self.until_stop() => return Ok(()),
        }

        if self.prints_json {
            // Elsewhere a closed output is a success.
            output::line(serde_json::to_string(ready)?)
                .map_err(|_| Error::failure("stdout cannot be written"))?;
        } else if self.command.is_none() {
            output::without_waiting(Screen::lines(screen));
        }

        if let Some(mut command) = self.command.take() {
            ready.set_variables(&mut command);
            self.ended = Some(self.run_command(command).await?);
        } else {
            let reason = self.until_stop().await;
            info!("{reason}: stopping");
        }
        Ok(())
    }

    /// Signals are for the command, which may still need the brokers to clean up.
    async fn run_command(&mut self, command: Command) -> Outcome<Ended> {
        let mut child_ended = listen_for(SignalKind::child())?;
        let program = command.get_program().to_owned();
        let mut child = match Child::spawn_in_foreground(command) {
            Ok(child) => child,
            Err(error) => {
                print_error(&Error::failure(format!("{} cannot be started: {error}", program.display())));
                return Ok(if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE });
            }
        };

        loop {
            if let Some(ended) = child.ended()? {
                return Ok(ended);
            }
            tokio::select! {
                _ = child_ended.recv() => {}
                // Test runners take a second Ctrl-C as the wish to skip their cleanup.
                received = self.signals.recv() => if !received.is_from_keyboard {
                    child.signal(received.signal);
                },
            }
        }
    }

    /// How the command has ended, if there is one. Tests that have not run must not seem to have passed.
    pub fn end_of_command(&self) -> Outcome<Option<Ended>> {
        if self.command.is_some() {
            return Err(Error::failure("stopped before the command was started"));
        }
        Ok(self.ended)
    }
}
