//! Limits how many tests that need the processor run at once, in all test programs of the machine. Tests that
//! mostly wait take no weight.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

use parking_lot::FairMutex;

/// How much of the processor a test needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weight {
    /// About half of a core: a cluster under a paced load, or a JVM that mostly waits.
    Medium = 1,
    /// A core or more: a JVM that starts, or clients that send as fast as they can.
    Heavy = 2,
}

/// Gives the weight back when it is dropped.
#[must_use = "the weight is given back at once"]
pub struct Permit {
    _units: Vec<UnixDatagram>,
}

impl Weight {
    /// Waits until the machine has room. A test takes one weight, before it starts anything.
    pub fn take(self) -> Permit {
        let begun = Instant::now();
        // Only the first in the queue collects units, so that light tests do not starve a heavy one. Of each
        // process, the test that came first competes for that place.
        static PROCESS_QUEUE: FairMutex<()> = FairMutex::new(());
        let _first = PROCESS_QUEUE.lock();
        let _queue = lock_any(&["queue".to_owned()]);
        // Few tests use their weight all the time, so there are more units than half cores.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let names: Vec<_> = (0..3 * cores).map(|unit| unit.to_string()).collect();
        let units = (0..self as usize).map(|_| lock_any(&names)).collect();
        crate::report("queued", &format!("{} {:.3}", crate::test_name(), begun.elapsed().as_secs_f64()));
        Permit { _units: units }
    }
}

/// Waits for one of these locks. A lock is the name of an abstract socket, which the kernel frees when its
/// process ends.
fn lock_any(names: &[String]) -> UnixDatagram {
    let try_lock =
        |name| UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("ketcd-test-{name}"))?);
    loop {
        for name in names {
            match try_lock(name) {
                Ok(lock) => return lock,
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse, "{error}"),
            }
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
