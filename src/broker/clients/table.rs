//! The table of clients: which ones it keeps, and their rates. It does no I/O, and reads no clock.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ketcd_base::types::Moment;
use ketcd_client::reports::{ClientFigures, ClientIdentity};

use super::usage::{Totals, Usage};

/// How long a client stays in the table after its last connection has ended.
pub(super) const KEPT_AFTER_LEAVING: Duration = Duration::from_mins(10);
/// The most clients without a connection. Those that have left first make room.
pub(super) const LEFT_MAX: usize = 10_000;
/// A rate is an average over at least this time, so that a client's first requests do not look like a flood.
const RATE_SPAN_MIN: Duration = Duration::from_secs(1);

/// When a client has left, and a number that tells clients apart which have left at the same moment.
type Departure = (Moment, u64);

#[derive(Default)]
pub(super) struct Table {
    /// Clients choose these keys, so the map has the standard hash, which resists chosen collisions.
    rows: HashMap<ClientIdentity, Row>,
    /// The rows without a connection, in the order in which they have left.
    left: BTreeMap<Departure, Arc<Usage>>,
    departures: u64,
    /// The users that have rows.
    users: BTreeMap<String, User>,
}

struct Row {
    usage: Arc<Usage>,
    connections: usize,
    /// It is set while `connections` is 0, and is the row's key in [`Table::left`].
    departure: Option<Departure>,
    /// The totals at the last two samples, the older one first.
    samples: [(Moment, Totals); 2],
}

#[derive(Default)]
struct User {
    rows: usize,
    /// The totals of its rows that are gone.
    forgotten: Totals,
}

impl Table {
    /// Adds a connection to the row of its client. If there is no such row, it is made with `new`.
    pub fn connect(
        &mut self,
        identity: &ClientIdentity,
        now: Moment,
        new: impl FnOnce() -> Usage,
    ) -> Arc<Usage> {
        let row = self.rows.entry(identity.clone()).or_insert_with(|| {
            if let Some(user) = &identity.user {
                self.users.entry(user.clone()).or_default().rows += 1;
            }
            let samples = [(now, Totals::default()); 2];
            Row { usage: Arc::new(new()), connections: 0, departure: None, samples }
        });
        row.connections += 1;
        if let Some(departure) = row.departure.take() {
            self.left.remove(&departure);
        }
        Arc::clone(&row.usage)
    }

    pub fn disconnect(&mut self, identity: &ClientIdentity, now: Moment) {
        let Some(row) = self.rows.get_mut(identity) else { return };
        row.connections -= 1;
        if row.connections > 0 {
            return;
        }

        self.departures += 1;
        let departure = (now, self.departures);
        row.departure = Some(departure);
        self.left.insert(departure, Arc::clone(&row.usage));
        if self.left.len() > LEFT_MAX {
            self.forget_first_that_left();
        }
    }

    fn forget_first_that_left(&mut self) {
        let Some((_, usage)) = self.left.pop_first() else { return };
        self.rows.remove(&usage.identity);

        let Some(name) = &usage.identity.user else { return };
        let Some(user) = self.users.get_mut(name) else { return };
        user.forgotten += usage.totals();
        user.rows -= 1;
        if user.rows == 0 {
            self.users.remove(name);
        }
    }

    /// Samples the totals of each client, and forgets the clients that have left long ago.
    pub fn sample(&mut self, now: Moment) {
        while self.left.first_key_value().is_some_and(|((left, _), _)| now - *left >= KEPT_AFTER_LEAVING) {
            self.forget_first_that_left();
        }
        self.rows.shrink_to(2 * self.rows.len());

        for row in self.rows.values_mut() {
            let [_, last] = row.samples;
            row.samples = [last, (now, row.usage.totals())];
        }
    }

    pub fn figures(&self, now: Moment) -> Vec<(Arc<Usage>, ClientFigures)> {
        self.rows.values().map(|row| (Arc::clone(&row.usage), row.figures(now))).collect()
    }

    pub fn totals_of_users(&self) -> BTreeMap<String, Totals> {
        let mut users: BTreeMap<_, _> =
            self.users.iter().map(|(name, it)| (name.clone(), it.forgotten)).collect();
        for (identity, row) in &self.rows {
            if let Some(totals) = identity.user.as_ref().and_then(|user| users.get_mut(user)) {
                *totals += row.usage.totals();
            }
        }
        users
    }
}

impl Row {
    fn figures(&self, now: Moment) -> ClientFigures {
        let [(since, before), _] = self.samples;
        let totals = self.usage.totals();
        let seconds = (now - since).max(RATE_SPAN_MIN).as_secs_f64();
        let rate = |of: fn(&Totals) -> u64| of(&totals).saturating_sub(of(&before)) as f64 / seconds;
        ClientFigures {
            connections: self.connections,
            requests_per_second: rate(|totals| totals.requests),
            bytes_in_per_second: rate(|totals| totals.received_bytes),
            bytes_out_per_second: rate(|totals| totals.sent_bytes),
            throttled_seconds: Duration::from_micros(totals.throttled_micros).as_secs_f64(),
            denials: self.usage.counters.denials.load(Relaxed),
            failed_logins: self.usage.counters.failed_logins.load(Relaxed),
        }
    }
}
