//! `ketcd mirror run` beside MirrorMaker 2: `make bench-mirror`. Prints two tables in Markdown.
//!
//! One broker of Apache Kafka holds a [`Backlog`]. In each round, each [`Copier`] copies it to a new ketcd
//! broker. Then `ketcd mirror run` copies two backlogs of many partitions, to show whether its memory grows.
//!
//! The only argument is the size of the backlog in GB, as the source stores it; the default is 1. The command
//! and the target are the program that `KETCD_BENCH_BROKER` names.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods
)]

mod backlog;
mod copier;
mod run;

use backlog::Backlog;
use copier::Copier;
use harness::measure::{cell, fill_page_cache, rounds, short};
use harness::{Broker, block_on, directory};
use run::Run;

const PARTITIONS: i32 = 100;
const MANY_PARTITIONS: i32 = 1000;
/// The backlogs in many partitions, as multiples of the chosen size.
const MEMORY_SCALES: [f64; 2] = [1.0, 4.0];

type Figure = fn(&Run) -> f64;

const ROWS: [(&str, Figure); 6] = [
    ("CPU with the start-up, s/GB", |run| run.whole().cpu_seconds_per_gb()),
    ("CPU without the start-up, s/GB", |run| run.after_start_up().cpu_seconds_per_gb()),
    ("CPU for the second half, s/GB", |run| run.second_half().cpu_seconds_per_gb()),
    ("throughput with the start-up, MB/s", |run| run.whole().mb_per_second()),
    ("throughput without the start-up, MB/s", |run| run.after_start_up().mb_per_second()),
    ("peak resident memory, MiB", |run| run.peak_mib),
];

async fn compare(source: &Broker, gb: f64) {
    let mut backlog = Backlog::create(source, "events", PARTITIONS).await;
    backlog.grow_to(gb).await;

    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..rounds() {
        ours.push(Run::measure(Copier::Ketcd, &backlog).await);
        theirs.push(Run::measure(Copier::MirrorMaker, &backlog).await);
    }

    println!("{backlog}\n");
    println!("| | `{}` | {} | ratio |\n|---|---|---|---|", Copier::Ketcd.name(), Copier::MirrorMaker.name());
    for (name, figure) in ROWS {
        let [ours, theirs] = [&ours, &theirs].map(|runs| runs.iter().map(figure).collect::<Vec<_>>());
        let ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect();
        println!("| {name} | {} | {} | {} |", cell(&ours), cell(&theirs), cell(&ratios));
    }
}

async fn measure_memory(source: &Broker, gb: f64) {
    let mut backlog = Backlog::create(source, "wide", MANY_PARTITIONS).await;
    let mut rows = Vec::new();
    for scale in MEMORY_SCALES {
        backlog.grow_to(gb * scale).await;
        let run = Run::measure(Copier::Ketcd, &backlog).await;
        rows.push(format!("| {} GB | {} |", short(backlog.gb()), short(run.peak_mib)));
    }

    println!("\n| backlog in {MANY_PARTITIONS} partitions | peak resident memory, MiB |\n|---|---|");
    println!("{}", rows.join("\n"));
}

fn main() {
    // `cargo bench` adds `--bench`.
    let size = std::env::args().skip(1).find(|argument| argument != "--bench");
    let size = size.as_deref().unwrap_or("1");
    let Some(gb) = size.parse::<f64>().ok().filter(|gb| (0.001..=100.0).contains(gb)) else {
        eprintln!("{size:?} is not valid: give the size of the backlog in GB, from 0.001 to 100");
        std::process::exit(2);
    };

    let data = directory();
    if gb >= 1.0 {
        fill_page_cache(data.path());
    }
    let source = Broker::kafka(data.path(), &[]).started();

    block_on(async {
        compare(&source, gb).await;
        measure_memory(&source, gb).await;
    });
}
