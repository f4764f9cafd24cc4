//! `make links`: every kind of fault on every link, as a table. `tests/README.md` explains the variables.

use std::time::Duration;

use harness::links::{self, Cell, Fault, Options, Outcome};
use harness::scenario;
use parking_lot::Mutex;

const CELLS_PER_CORE: usize = 2;

#[test]
fn clients_go_on_and_lose_nothing_with_any_fault_on_any_link() {
    let options = options();
    let cells = chosen_cells();
    assert!(!cells.is_empty(), "no cell has such a name");
    println!("{} cells, with logs in {}\n\n{}", cells.len(), options.logs.display(), links::header());

    // Busy loops would slow down the other cells.
    let (alone, together): (Vec<_>, Vec<_>) = cells.into_iter().partition(|cell| cell.fault == Fault::Busy);
    let mut failed = run_all(together, cells_at_once(&options), &options);
    failed.extend(run_all(alone, 1, &options));
    assert!(failed.is_empty(), "to repeat the failed cells: make links CELLS='{}'", failed.join(" "));
}

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("KETCD_LINKS_{name}")).ok().filter(|value| !value.is_empty())
}

fn words_of(name: &str) -> Vec<String> {
    variable(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

fn options() -> Options {
    let mut options = Options { settings: words_of("SETTINGS"), ..Options::default() };
    match variable("BROKER").as_deref() {
        Some("kafka") => {
            options.program = None;
            options.default_timeouts = true;
            options.logs.push("kafka");
        }
        Some(program) => options.program = Some(program.into()),
        None => {}
    }
    if let Some(timeouts) = variable("TIMEOUTS") {
        assert_eq!(timeouts, "default", "TIMEOUTS has no other value");
        options.default_timeouts = true;
    }
    if let Some(seconds) = variable("FOR") {
        options.shortest_fault = Duration::from_secs(seconds.parse().expect("FOR is a number"));
    }
    options
}

fn chosen_cells() -> Vec<Cell> {
    let texts = words_of("CELLS");
    let mut cells = Cell::all();
    if !texts.is_empty() {
        cells.retain(|cell| texts.iter().any(|text| cell.to_string().contains(text)));
    }
    cells
}

fn cells_at_once(options: &Options) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    match variable("JOBS") {
        Some(jobs) => jobs.parse::<std::num::NonZeroUsize>().expect("JOBS is a number above 0").get(),
        None if options.program.is_none() => cores,
        None => CELLS_PER_CORE * cores,
    }
}

/// Prints the rows of each cell when it ends. Returns the names of those that failed.
fn run_all(cells: Vec<Cell>, at_once: usize, options: &Options) -> Vec<String> {
    let queue = Mutex::new(cells.into_iter());
    let next = || queue.lock().next();
    let failed = Mutex::new(Vec::new());
    let work = || {
        while let Some(cell) = next() {
            let outcome = run(cell, options);
            print!("{outcome}");
            if !outcome.failures.is_empty() {
                failed.lock().push(cell.to_string());
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(work);
        }
    });
    failed.into_inner()
}

fn run(cell: Cell, options: &Options) -> Outcome {
    let run = || scenario::in_network(|network| links::run(network, cell, options)).flatten();
    let outcome = std::panic::catch_unwind(run).unwrap_or_else(|_| Err("see the panic above".to_owned()));
    outcome.unwrap_or_else(|why| Outcome { cell, rows: Vec::new(), failures: vec![why] })
}
