//! Runs many histories side by side, and reports what they have covered and found.

mod failure;
pub mod sandbox;
mod totals;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use failure::Failure;
use parking_lot::Mutex;
use sandbox::Sandbox;
use totals::Totals;

use crate::checker::{Rule, Violation};
use crate::history::History;
use crate::journal::Outcome;

#[derive(Debug, clap::Args)]
pub struct Search {
    /// How many histories to run
    #[arg(long, default_value_t = 100)]
    histories: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// How many accidents each history has
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// Skip the seeds whose steps lack one of these texts, such as links,trim
    #[arg(long, value_delimiter = ',')]
    with: Vec<String>,
    /// How many failed histories to shorten for each rule that is broken
    #[arg(long, default_value_t = 1)]
    shorten: usize,
    /// Run the first history twice, and fail if the schedules differ
    #[arg(long)]
    compare: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
pub struct Replay {
    /// Files with histories
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Shorten the histories that fail
    #[arg(long)]
    shorten: bool,
    /// Try each history with up to this many seeds, beginning with its own, until it fails
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
struct Options {
    /// The folder for failed histories and for logs
    #[arg(long, default_value = "target/simulation")]
    results: PathBuf,
    #[command(flatten)]
    sandbox: Sandbox,
}

/// How many accidents a history has by default, apart from brief faults of links.
pub const ROUNDS: usize = 2;

/// How many shorter forms of a failed history are tried.
const SHORTENING_ATTEMPTS: usize = 60;

impl Search {
    /// Returns whether all histories have passed.
    pub fn run(&self) -> io::Result<bool> {
        let totals = Mutex::new(Totals::new());
        let histories = self.histories()?;
        on_all_cores(self.histories, |number, core| {
            let history = histories[number as usize].clone();
            let mut outcome = self.options.sandbox.run(&history, core, None)?;
            if self.compare && number == 0 {
                self.repeat(&history, core, &mut outcome)?;
            }
            let failed_alike = totals.lock().add(&outcome);
            let name = format!("seed-{}", history.setup.seed);
            if let Some(failure) = Failure::of(history, outcome) {
                self.options.report(&name, failure, failed_alike < self.shorten, core)?;
            }
            Ok(())
        })?;
        let totals = totals.into_inner();
        println!("{totals}");
        Ok(totals.failed() == 0)
    }

    fn histories(&self) -> io::Result<Vec<History>> {
        /// The texts count as wrong if this many seeds in a row lack one of them.
        const SKIPPED_MAX: usize = 50_000;

        let is_wanted = |history: &History| {
            let text = history.to_string();
            self.with.iter().all(|wanted| text.contains(wanted))
        };
        let mut random = (self.from..).map(|seed| History::random(seed, self.rounds));
        let wanted = (0..self.histories).map(|_| random.by_ref().take(SKIPPED_MAX).find(is_wanted));
        wanted
            .collect::<Option<_>>()
            .ok_or_else(|| io::Error::other(format!("hardly a history has {:?}", self.with)))
    }

    fn repeat(&self, history: &History, core: usize, first: &mut Outcome) -> io::Result<()> {
        let again = self.options.sandbox.run(history, core, None)?;
        println!(
            "seed {} has run twice, with the schedules {:016x} and {:016x}",
            history.setup.seed, first.hash, again.hash
        );
        if again.hash != first.hash {
            first.violation.get_or_insert(Rule::SimulationFails.broken("the history does not repeat"));
        }
        Ok(())
    }
}

impl Replay {
    /// Returns whether all histories have passed.
    pub fn run(&self) -> io::Result<bool> {
        let failed = AtomicU64::new(0);
        on_all_cores(self.files.len() as u64, |number, core| {
            let passed = self.replay(&self.files[number as usize], core)?;
            failed.fetch_add((!passed).into(), Ordering::Relaxed);
            Ok(())
        })?;
        Ok(failed.into_inner() == 0)
    }

    fn replay(&self, file: &Path, core: usize) -> io::Result<bool> {
        let unreadable = |error: String| io::Error::other(format!("{}: {error}", file.display()));
        let text = fs::read_to_string(file).map_err(|error| unreadable(error.to_string()))?;
        let mut history: History = text.parse().map_err(unreadable)?;
        let name = file.file_stem().unwrap_or_default().to_string_lossy();
        let logs = std::path::absolute(self.options.results.join(format!("{name}.logs")))?;

        let mut outcome = self.options.sandbox.run(&history, core, Some(&logs))?;
        for _ in 1..self.seeds {
            if outcome.violation.is_none() {
                history.setup.seed = history.setup.seed.wrapping_add(1);
                outcome = self.options.sandbox.run(&history, core, Some(&logs))?;
            }
        }
        let result = outcome.violation.as_ref().map_or_else(|| "passed".to_owned(), Violation::to_string);
        let seed = history.setup.seed;
        println!(
            "{name}: {result}\n  seed {seed}, schedule {:016x}, logs in {}",
            outcome.hash,
            logs.display()
        );

        let Some(failure) = Failure::of(history, outcome) else { return Ok(true) };
        if self.shorten {
            self.options.report(&format!("{name}-short"), failure, true, core)?;
        }
        Ok(false)
    }
}

impl Options {
    /// Saves a failed history, and prints it with the command that repeats it.
    fn report(&self, name: &str, mut failure: Failure, shortens: bool, core: usize) -> io::Result<()> {
        let shortens = shortens && failure.violation.rule != Rule::SimulationFails;
        if shortens {
            println!("{name} has failed, and is being shortened: {}", failure.violation);
            failure = failure.shorten(SHORTENING_ATTEMPTS, |shorter| {
                let outcome = self.sandbox.run(&shorter, core, None).ok()?;
                Failure::of(shorter, outcome)
            });
        }

        let Failure { history, violation } = failure;
        let file = self.results.join(format!("{name}.history"));
        fs::create_dir_all(&self.results)?;
        fs::write(&file, format!("# {}\n{history}", violation.to_string().replace('\n', " ")))?;
        let steps = if shortens { history.to_string() } else { String::new() };
        let command = format!("{} replay {}", std::env::args().next().unwrap_or_default(), file.display());
        println!("FAILED {name}: {violation}\n{steps}to repeat: {command}{}", self.sandbox.options());
        Ok(())
    }
}

/// Calls `work` with each number below `count`, and with the core that it may use.
fn on_all_cores(count: u64, work: impl Fn(u64, usize) -> io::Result<()> + Sync) -> io::Result<()> {
    let next = AtomicU64::new(0);
    let numbers = || {
        std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|number| *number < count)
    };
    let allowed = rustix::thread::sched_getaffinity(None)?;
    let cores = (0..rustix::thread::CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));
    std::thread::scope(|scope| {
        let (numbers, work) = (&numbers, &work);
        let spawn = |core| scope.spawn(move || numbers().try_for_each(|number| work(number, core)));
        let threads: Vec<_> = cores.map(spawn).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })
}
