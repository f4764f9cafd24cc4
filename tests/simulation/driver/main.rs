//! Simulates whole clusters of the unchanged program. `tests/simulation/README.md` says how to use it.
//!
//! | module | subject |
//! |---|---|
//! | `history` | the steps of a history, and how a seed chooses them |
//! | `checker` | the rules that what clients see must keep |
//! | `cluster` | the processes, disks and links of the servers |
//! | `clients` | producers, readers and groups |
//! | `operator` | accidents, commands, repairs, and the checks of liveness |
//! | `runner` | many histories side by side, each in its own namespaces |
//!
//! The program runs in three roles. The *runner* starts itself as the *keeper* of each history's namespaces.
//! The keeper starts it once more as the *driver*, which takes turns with the servers.

mod checker;
mod clients;
mod cluster;
mod history;
mod journal;
mod operator;
mod runner;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use history::History;
use runner::sandbox::{HISTORY, Sandbox};

#[derive(Debug, Parser)]
#[command(about = "Simulates whole clusters of the unchanged program")]
enum Role {
    /// Run random histories on all cores
    Search(runner::Search),
    /// Run histories from files, and keep their logs
    Replay(runner::Replay),
    /// Print the history of a seed, without running it
    Print {
        seed: u64,
        /// How many accidents the history has
        #[arg(long, default_value_t = runner::ROUNDS)]
        rounds: usize,
    },
    #[command(hide = true)]
    Keep {
        #[arg(long)]
        logs: Option<PathBuf>,
        #[command(flatten)]
        sandbox: Sandbox,
    },
    #[command(hide = true)]
    Drive(Sandbox),
}

fn main() -> ExitCode {
    let passed = match Role::parse() {
        Role::Search(search) => search.run(),
        Role::Replay(replay) => replay.run(),
        Role::Print { seed, rounds } => {
            write!(io::stdout(), "{}", History::random(seed, rounds)).map(|()| true)
        }
        Role::Keep { logs, sandbox } => sandbox.keep(logs).map(|()| true),
        Role::Drive(sandbox) => drive(sandbox.log_level),
    };
    match passed {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn drive(log_level: String) -> io::Result<bool> {
    // tokio would go on without a client that has panicked.
    std::panic::set_hook(Box::new(|panic| journal::fail(checker::Rule::SimulationFails.broken(panic))));
    world::attach();
    let history = std::fs::read_to_string(HISTORY)?.parse().map_err(io::Error::other)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, operator::play(&history, log_level))?;
    journal::finish(None)
}
