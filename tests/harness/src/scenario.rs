//! Runs a test of a cluster under load, with its weight and on a runtime of its own.

use rustix::thread::UnshareFlags;

use crate::network::Network;
use crate::{Weight, block_on, skip};

/// Runs a scenario when the machine has room for it.
pub fn run(scenario: impl Future<Output = ()>) {
    let _permit = Weight::Heavy.take();
    block_on(scenario);
}

/// [`run`] in a new network namespace. The scenario is skipped if the machine does not allow that.
pub fn run_in_network<F: Future<Output = ()>>(scenario: impl FnOnce(Network) -> F + Send) {
    let _permit = Weight::Heavy.take();
    in_network(scenario).unwrap_or_else(|why| skip(&why));
}

/// Runs a scenario in a new network namespace at once, without a weight. The error says that the machine does
/// not allow that.
pub fn in_network<F: Future<Output: Send>>(
    scenario: impl FnOnce(Network) -> F + Send,
) -> Result<F::Output, String> {
    in_thread(|| match network() {
        Ok(network) => Ok(block_on(scenario(network))),
        Err(why) => Err(format!("no network namespaces here: {why}")),
    })
}

/// Whether the machine allows network namespaces.
pub fn has_networks() -> bool {
    in_thread(|| network().is_ok())
}

/// Creates a router in a new namespace, for this thread and the processes that it starts.
fn network() -> Result<Network, String> {
    // SAFETY: only the network changes; files and memory stay shared.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNET) }.map_err(|error| error.to_string())?;
    Network::new()
}

/// A thread cannot leave its namespace again, and the thread of this test may go on to run others.
fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(crate::test_name()).spawn_scoped(scope, work);
        thread.expect("a thread").join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
