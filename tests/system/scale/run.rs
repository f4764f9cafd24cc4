//! Runs a test at two sizes, prints its counts, and compares them with their budgets.

use std::path::Path;
use std::time::Duration;

use harness::etcd::Options;
use harness::{Broker, Etcd, Weight, block_on, client, directory, measure, page_cache, skip};

use super::KIB;

/// One test at one size.
pub struct Run {
    pub size: usize,
    pub etcd: Etcd,
    pub is_larger: bool,
    label: String,
    exceeded: Vec<String>,
}

/// Runs `test` at `size` times `KETCD_SCALE`, and at ten times that. It fails only afterwards, so that all
/// counts are printed.
pub fn at_two_sizes(size: usize, unit: &str, test: impl AsyncFn(&mut Run)) {
    if !page_cache::can_evict() {
        return skip("the temporary folder is in memory: set TMPDIR to one on a disk");
    }
    let _permit = Weight::Heavy.take();
    ketcd::sys::host::raise_limits();
    let times: usize = std::env::var("KETCD_SCALE").map_or(1, |times| times.parse().unwrap());
    let smaller = size * times;

    block_on(async {
        let mut exceeded = Vec::new();
        for size in [smaller, 10 * smaller] {
            let etcd = match Etcd::start_with(Options::default()).await {
                Ok(etcd) => etcd,
                Err(why) => return skip(&why),
            };
            let mut run = Run {
                size,
                etcd,
                is_larger: size > smaller,
                label: format!("{size} {unit}"),
                exceeded: Vec::new(),
            };
            println!("\n  {}", run.label);

            test(&mut run).await;
            exceeded.append(&mut run.exceeded);
        }
        assert!(exceeded.is_empty(), "\n{}", exceeded.join("\n"));
    });
}

impl Run {
    /// Starts a broker without the limits of a [`super::node::Node`].
    pub fn broker(&self, id: i32, settings: &[&str]) -> Broker {
        let data = directory();
        self.broker_in(data.path(), id, settings).owning(data).started()
    }

    /// The same in a directory of the caller, who starts it.
    pub fn broker_in(&self, data: &Path, id: i32, settings: &[&str]) -> Broker {
        let own = [
            &format!("node.id={id}"),
            "data.threads=2",
            "etcd.insecure=true",
            "offsets.topic.replication.factor=1",
        ];
        let mut broker = Broker::on_etcd(data, &self.etcd.endpoint(), &[&own, settings].concat());
        broker.set_program(measure::program());
        // Otherwise free memory would count as heap until its thread works again.
        broker.set_environment("MIMALLOC_PURGE_DELAY", "0");
        broker
    }

    pub fn count(&mut self, what: &str, count: usize, budget: usize) {
        println!("    {what:<66} {count:>8}   budget {budget}");
        if count > budget {
            self.exceeded.push(format!("{}: {what}: {count}, but the budget is {budget}", self.label));
        }
    }

    pub fn count_bytes(&mut self, what: &str, bytes: usize, budget: usize) {
        self.count(&format!("{what}, KiB"), bytes.div_ceil(KIB), budget / KIB);
    }

    /// Prints what follows for the broker of [`super::reference`]. At the smaller size, a count that grows
    /// may still look constant.
    pub fn print_reference(&self, consequence: &str) {
        if self.is_larger {
            println!("    the reference broker: {consequence}");
        }
    }
}

/// Waits until each broker knows the others, and returns their addresses.
pub async fn joined(brokers: &[Broker]) -> Vec<String> {
    let addresses: Vec<_> = brokers.iter().map(Broker::bootstrap).collect();
    client::until_all(&addresses, "any", "each broker shows the others", |view| {
        view.brokers.len() == brokers.len()
    })
    .await;
    addresses
}

/// Prints the CPU time of the broker for each of the `count` parts of `work`.
pub async fn print_cpu_time<T>(
    broker: &Broker,
    part: &str,
    count: usize,
    work: impl Future<Output = T>,
) -> T {
    let before = broker.cpu_time();
    let result = work.await;
    let each = (broker.cpu_time() - before).as_secs_f64() * 1e6 / count as f64;
    println!("    {:<66} {each:>8.0} us", format!("CPU time for {part}"));
    result
}

pub fn print_time(what: &str, time: Duration) {
    println!("    {what:<66} {:>8.2} s", time.as_secs_f64());
}

/// What a count that was made at `size` would be at `reference_size`. One within its budget is taken as
/// constant, another as proportional.
pub const fn extrapolate(count: usize, budget: usize, size: usize, reference_size: usize) -> usize {
    if count <= budget { count } else { count * (reference_size / size) }
}
