//! Metrics of requests: one function per event, named after the event. [`super::exposition`] defines the
//! output.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::counters::{API_KEY_END, PRODUCE_PHASES, shard};
pub use super::counters::{Flow, total};
pub use super::exposition::report;
pub use super::exposition::{KafkaNames, Sample, Scrape, render};

/// Kafka's error codes are from -1 to below this number.
const ERROR_CODE_END: usize = 160;

/// By API and error code.
static REQUEST_ERRORS: [AtomicU64; (API_KEY_END + 1) * ERROR_CODE_END] = [const { AtomicU64::new(0) }; _];

/// Index of the API `key`. Unknown keys share the last one.
fn api_index(key: i16) -> usize {
    usize::try_from(key).map_or(API_KEY_END, |key| key.min(API_KEY_END))
}

/// The response to a request of the API `key` is ready to be sent, `elapsed` after the request was read.
pub fn request_done(key: i16, elapsed: Duration) {
    if let Some(durations) = shard().requests.get(api_index(key)) {
        durations.observe(elapsed);
    }
}

/// The response to a Produce request is ready. The request has taken these times to append its records and
/// to wait for the followers, and its client must then pause for the third time.
pub fn produce_done(times: [Duration; PRODUCE_PHASES.len()]) {
    shard().produce_phases.iter().zip(times).for_each(|(durations, time)| durations.observe(time));
}

/// The response to a request of the API `key` contained the Kafka error `code`, for the whole request or a
/// part.
pub fn request_error(key: i16, code: i16) {
    let code = usize::try_from(i32::from(code) + 1).map_or(0, |code| code.min(ERROR_CODE_END - 1));
    if let Some(counter) = REQUEST_ERRORS.get(api_index(key) * ERROR_CODE_END + code) {
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// All combinations (API key, error code, count) that occurred.
pub(super) fn errors_seen() -> impl Iterator<Item = (i16, i16, u64)> {
    REQUEST_ERRORS.iter().enumerate().filter_map(|(index, counter)| {
        let count = counter.load(Ordering::Relaxed);
        let key = i16::try_from(index / ERROR_CODE_END).ok()?;
        let code = i16::try_from(index % ERROR_CODE_END).ok()?.checked_sub(1)?;
        (count > 0).then_some((key, code, count))
    })
}

#[inline]
pub fn count(flow: Flow, amount: u64) {
    if let Some(counter) = shard().flows.get(flow as usize) {
        counter.fetch_add(amount, Ordering::Relaxed);
    }
}

type ScrapeFn = Arc<dyn Fn(&mut Scrape<'_>) + Send + Sync>;

static ON_SCRAPE: Mutex<BTreeMap<u64, ScrapeFn>> = Mutex::new(BTreeMap::new());
static NEXT_SCRAPE_ID: AtomicU64 = AtomicU64::new(0);

/// Keeps a function of [`on_scrape`] registered until it is dropped.
#[derive(Debug)]
#[must_use = "dropping this unregisters the function"]
pub struct ScrapeRegistration(u64);

impl Drop for ScrapeRegistration {
    fn drop(&mut self) {
        ON_SCRAPE.lock().remove(&self.0);
    }
}

/// Calls `write` at every scrape, to report numbers of other modules: partition counts, log sizes, memory
/// budgets. `write` runs on a thread that serves no requests, and must hold their locks only briefly.
pub fn on_scrape(write: impl Fn(&mut Scrape<'_>) + Send + Sync + 'static) -> ScrapeRegistration {
    let id = NEXT_SCRAPE_ID.fetch_add(1, Ordering::Relaxed);
    ON_SCRAPE.lock().insert(id, Arc::new(write));
    ScrapeRegistration(id)
}

/// The registered functions, copied so that they run without the lock and may register others.
pub(super) fn scrape_functions() -> Vec<ScrapeFn> {
    ON_SCRAPE.lock().values().cloned().collect()
}
