//! One copy of a backlog to a new broker, and what it has cost the copying process.

use std::fs::File;
use std::time::{Duration, Instant};

use harness::measure::{short, start_broker};
use harness::{Broker, Process, TIMEOUT, directory, pause};

use crate::backlog::Backlog;
use crate::copier::Copier;

/// How often the benchmark asks the target for its end offsets.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// The time that a part of a copy has taken, and the source's bytes that were copied in it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Span {
    time: Duration,
    cpu_time: Duration,
    gb: f64,
}

impl Span {
    pub fn cpu_seconds_per_gb(self) -> f64 {
        self.cpu_time.as_secs_f64() / self.gb
    }

    pub fn mb_per_second(self) -> f64 {
        self.gb * 1000.0 / self.time.as_secs_f64()
    }
}

pub struct Run {
    /// Each sample spans from the start of the process. The first is empty, and the last has all records.
    samples: Vec<Span>,
    /// The most memory that the copying process has had resident.
    pub peak_mib: f64,
}

impl Run {
    /// Copies `backlog` to a new broker, and fails if the copy is not complete.
    pub async fn measure(copier: Copier, backlog: &Backlog<'_>) -> Self {
        let folder = directory();
        let target = start_broker(&folder.path().join("target"), &[]);
        let mut process = copier.process(backlog, &target, folder.path());
        // The copy must not wait for the disk to write the data of earlier steps.
        rustix::fs::syncfs(File::open(&folder).expect("a directory")).expect("the data is written");

        let samples = start_and_watch(&mut process, backlog, &target).await;
        let peak_mib = process.memory_bytes("VmHWM") as f64 / f64::from(1 << 20);
        process.kill();
        backlog.assert_copied_to(&target).await;

        let run = Self { samples, peak_mib };
        let Span { time, cpu_time, gb } = run.whole();
        eprintln!("{} copied {} GB in {time:.1?}, with {cpu_time:.2?} of CPU", copier.name(), short(gb));
        run
    }

    pub fn whole(&self) -> Span {
        *self.samples.last().expect("a sample")
    }

    /// From the last sample at which the target had no record.
    pub fn after_start_up(&self) -> Span {
        self.after(0.0)
    }

    pub fn second_half(&self) -> Span {
        self.after(self.whole().gb / 2.0)
    }

    /// From the last sample at which the target had at most `gb`.
    fn after(&self, gb: f64) -> Span {
        let start = self.samples.iter().rfind(|sample| sample.gb <= gb).expect("the first sample is empty");
        let end = self.whole();
        Span { time: end.time - start.time, cpu_time: end.cpu_time - start.cpu_time, gb: end.gb - start.gb }
    }
}

/// Starts the process, and takes samples until `target` has as many records as the backlog.
async fn start_and_watch(process: &mut Process, backlog: &Backlog<'_>, target: &Broker) -> Vec<Span> {
    let mut peer = target.peer().await;
    let mut samples = vec![Span::default()];
    let mut copied = 0;
    let begun = Instant::now();
    let mut last_progress = begun;
    process.spawn();

    while copied < backlog.records() {
        pause(SAMPLE_INTERVAL).await;
        assert_eq!(process.ended(), None, "the copying process has ended");
        assert!(last_progress.elapsed() < TIMEOUT, "the copy is stuck after {copied} records");

        let records = backlog.records_at(&mut peer).await;
        if records > copied {
            copied = records;
            last_progress = Instant::now();
        }

        let gb = backlog.gb() * copied as f64 / backlog.records() as f64;
        samples.push(Span { time: begun.elapsed(), cpu_time: process.cpu_time(), gb });
    }
    samples
}
