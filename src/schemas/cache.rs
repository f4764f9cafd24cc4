//! Keeps schemas, which never change, and for some seconds the reasons why one could not be had.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::Moment;
use ketcd_base::types::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::{Loaded, SchemaError, SchemaId};

/// How long a failure is repeated without asking the registry.
pub const FAILURE_KEPT: Duration = Duration::from_secs(10);
/// The most ids, and the most bytes of schema text. Beyond either, the cache starts anew: few clusters use so
/// many schemas at once.
pub const IDS_MAX: usize = 1000;
const BYTES_MAX: usize = 4 << 20;

/// This is empty while the schema is being loaded.
type Entry = Arc<OnceCell<Result<Arc<Loaded>, LookupFailure>>>;

#[derive(Default)]
pub struct Cache {
    pub clock: Clock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    entries: HashMap<SchemaId, Entry>,
    bytes: usize,
    /// This holds for all ids, so that a page with many of them waits only once.
    outage: Option<LookupFailure>,
}

struct LookupFailure {
    reason: SchemaError,
    until: Moment,
}

impl Cache {
    /// Of concurrent callers with the same id, only one runs its `load`.
    pub(super) async fn get_or_load<F: Future<Output = Result<Arc<Loaded>, SchemaError>>>(
        &self,
        id: SchemaId,
        load: impl FnOnce() -> F,
    ) -> Result<Arc<Loaded>, SchemaError> {
        let entry = self.entry(id);
        // The box keeps the future small, which each record with a known schema would have to move.
        let load = || Box::pin(async { load().await.map_err(|reason| self.failure(reason)) });
        let result = entry.get_or_init(load).await;
        result.as_ref().map(Arc::clone).map_err(|failure| failure.reason.clone())
    }

    /// Notes the size of a schema that is being loaded.
    pub fn count(&self, bytes: usize) {
        self.state.lock().bytes += bytes;
    }

    /// Why the registry was not available a moment ago.
    pub fn outage(&self) -> Option<SchemaError> {
        let state = self.state.lock();
        state.outage.as_ref().filter(|outage| !self.is_over(outage)).map(|outage| outage.reason.clone())
    }

    pub fn note_outage(&self, reason: SchemaError) {
        self.state.lock().outage = Some(self.failure(reason));
    }

    fn entry(&self, id: SchemaId) -> Entry {
        let mut state = self.state.lock();
        if !state.entries.contains_key(&id) && (state.entries.len() >= IDS_MAX || state.bytes > BYTES_MAX) {
            state.entries.clear();
            state.bytes = 0;
        }
        let entry = state.entries.entry(id).or_default();
        if matches!(entry.get(), Some(Err(failure)) if self.is_over(failure)) {
            *entry = Arc::default();
        }
        Arc::clone(entry)
    }

    fn failure(&self, reason: SchemaError) -> LookupFailure {
        LookupFailure { reason, until: self.clock.moment() + FAILURE_KEPT }
    }

    fn is_over(&self, failure: &LookupFailure) -> bool {
        self.clock.moment() >= failure.until
    }
}
