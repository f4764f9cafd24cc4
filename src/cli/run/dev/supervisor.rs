//! Keeps the brokers of `ketcd dev` until a signal, the end of the input, or the end of the user's command.

use std::io;
use std::process::Command;
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::sys::child::{Child, Ended};
use ketcd_base::sys::group_signals::GroupSignals;
use ketcd_base::sys::host;
use ketcd_base::sys::signals::{Received, Signal, Signals};
use ketcd_config::initial_topics::InitialTopic;
use tokio::signal::unix::SignalKind;
use tokio::sync::mpsc;

use super::DevArgs;
use super::ready::Ready;
use crate::prelude::*;
use crate::signals::listen_for;

/// The exit codes of shells.
const NOT_EXECUTABLE: Ended = Ended::Code(126);
const NOT_FOUND: Ended = Ended::Code(127);

/// The signals that stop the brokers if there is no command.
const STOPPING: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::HUP];
/// The signals that are passed on to a command.
const PASSED_ON: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// `timeout` signals this process first, and then its process group. Equal signals within this time count as
/// one.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(200);

pub struct Supervisor {
    topics: Vec<InitialTopic>,
    /// Tests must not run without their topics. A person only gets a warning.
    needs_topics: bool,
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
        let signals: &[Signal] = if command.is_some() { &PASSED_ON } else { &STOPPING };

        let (sender, end_of_input) = mpsc::channel(1);
        if args.exit_with_stdin {
            std::thread::Builder::new().spawn(move || {
                // An input that cannot be read has ended too.
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                sender.try_send(())
            })?;
        }

        let signals = Signals::listen(signals)?;
        Ok(Self {
            topics,
            needs_topics: args.is_for_tests(),
            prints_json: args.output.is_some(),
            signals,
            end_of_input,
            command,
            ended: None,
        })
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
        let needs_topics = self.needs_topics;
        let has_command = self.command.is_some();
        let prepared = async {
            match ready.create_topics(&topics).await {
                Err(error) if !needs_topics => message!("warning: {error}"),
                created => created?,
            }
            // Without a shell, as in a small image, only signals from the keyboard are known to reach the
            // command.
            Outcome::Ok(if has_command { GroupSignals::listen(&PASSED_ON).await.ok() } else { None })
        };
        let group = tokio::select! {
            biased;
            _ = self.until_stop() => return Ok(()),
            prepared = prepared => prepared?,
        };

        if self.prints_json {
            // Elsewhere a closed output is a success.
            output::line(serde_json::to_string(ready)?)
                .map_err(|_| Error::failure("stdout cannot be written"))?;
        } else if self.command.is_none() {
            output::without_waiting(Screen::lines(screen));
        }

        if let Some(mut command) = self.command.take() {
            ready.set_variables(&mut command);
            self.ended = Some(self.run_command(command, group).await?);
        } else {
            let reason = self.until_stop().await;
            info!("{reason}: stopping");
        }
        Ok(())
    }

    /// Signals are for the command, which may still need the brokers to clean up.
    async fn run_command(&mut self, command: Command, mut group: Option<GroupSignals>) -> Outcome<Ended> {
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
                received = self.signals.recv() => self.pass_on(received, &mut child, group.as_mut()).await,
            }
        }
    }

    /// Sends a signal to the command, unless the command has got it too. Test runners take a second signal as
    /// the wish to skip their cleanup.
    async fn pass_on(&mut self, received: Received, child: &mut Child, group: Option<&mut GroupSignals>) {
        tokio::time::sleep(SAME_SIGNAL_WITHIN).await;
        let was_for_group = match group {
            Some(group) => group.has_got(received.signal).await,
            None => false,
        };
        self.signals.discard(received.signal);

        let has_reached_child = received.is_from_keyboard || (was_for_group && child.shares_process_group());
        if !has_reached_child {
            child.signal(received.signal);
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
