//! Waiting for events. Tests outside of the harness do not sleep.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The limit of every wait. It is so long that only a failing test reaches it, also on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// The limit that a test gives to a request or a command. It ends first, because ketcd's error says more than
/// the end of the test's time.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of one look: `true`, `Some` and `Ok` end a wait. The text of an `Err` is shown if the time is
/// up.
pub trait Outcome {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Calls `look` until its `Outcome` is good, and returns its value.
pub async fn eventually<O: Outcome>(what: &str, mut look: impl AsyncFnMut() -> O) -> O::Value {
    let wait = Wait::until(what);
    loop {
        let seen = match look().await.into_result() {
            Ok(value) => return value,
            Err(seen) => seen,
        };
        wait.again(seen).await;
    }
}

/// [`eventually`] for code that is not asynchronous.
#[track_caller]
pub fn eventually_blocking<O: Outcome>(what: &str, mut look: impl FnMut() -> O) -> O::Value {
    let wait = Wait::until(what);
    loop {
        match look().into_result() {
            Ok(value) => return value,
            Err(seen) => wait.again_blocking(seen),
        }
    }
}

/// The clock of [`eventually`], for a loop that does not fit into a closure.
pub struct Wait {
    what: String,
    begun: Instant,
    limit: Duration,
}

impl Wait {
    pub fn until(what: &str) -> Self {
        Self { what: what.to_owned(), begun: Instant::now(), limit: TIMEOUT }
    }

    /// Allows several times [`TIMEOUT`], for work that takes a good part of it on an idle machine.
    pub fn times(self, times: u32) -> Self {
        Self { limit: TIMEOUT * times, ..self }
    }

    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Waits before the next look, or fails with what was `seen` if the time is up.
    pub fn again(&self, seen: impl Display) -> tokio::time::Sleep {
        tokio::time::sleep(self.interval(seen))
    }

    /// [`Wait::again`] for code that is not asynchronous.
    #[track_caller]
    pub fn again_blocking(&self, seen: impl Display) {
        std::thread::sleep(self.interval(seen));
    }

    /// The interval grows, so that a long wait leaves the processor to the work that it waits for.
    #[track_caller]
    pub fn interval(&self, seen: impl Display) -> Duration {
        let waited = self.elapsed();
        assert!(waited < self.limit, "not within {:?}: {}\n{seen}", self.limit, self.what);
        (waited / 10).clamp(Duration::from_millis(2), Duration::from_millis(200))
    }
}

/// Awaits `future`, and fails after [`TIMEOUT`].
#[track_caller]
pub fn in_time<F: IntoFuture>(future: F) -> impl Future<Output = F::Output> {
    let caller = std::panic::Location::caller();
    let future = future.into_future();
    async move {
        let result = tokio::time::timeout(TIMEOUT, future).await;
        result.unwrap_or_else(|_| panic!("not within {TIMEOUT:?}: the wait at {caller}"))
    }
}

/// Lets time pass where time is the subject: the pace of a client, or the length of a fault. A test must also
/// pass if this takes much longer, and must never use it to wait for something to happen.
pub async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// [`pause`] for code that is not asynchronous.
pub fn pause_blocking(duration: Duration) {
    std::thread::sleep(duration);
}

/// Runs `future` on a runtime of its own. It has worker threads, so spawned tasks go on while the test
/// blocks.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(future)
}
