//! Metrics of users. A user's series end some minutes after its last client has left this broker.

use std::cmp::Reverse;
use std::time::Duration;

use ketcd_base::telemetry::metrics::{Scrape, report};
use ketcd_broker::Broker;
use ketcd_broker::clients::Totals;

/// A broker with more users reports those with the most bytes, at most this many.
const USERS_MAX: usize = 1_000;

/// Reports all metrics of single users, if the reader may see their names.
pub fn write(scrape: &mut Scrape<'_>, broker: &Broker) {
    if !scrape.shows_users {
        return;
    }

    let mut users = Vec::from_iter(broker.clients.totals_of_users());
    let is_cut = users.len() > USERS_MAX;
    users.sort_by_key(|(_, totals)| Reverse(totals.received_bytes.saturating_add(totals.sent_bytes)));
    users.truncate(USERS_MAX);

    let each = |value: fn(&Totals) -> f64| {
        users.iter().map(move |(user, totals)| ([("user", user.as_str())], value(totals)))
    };
    report! { scrape =>
        /// 1 if this broker has too many users to report each of them
        gauge ketcd_user_series_cut = u8::from(is_cut);
        /// Bytes received from the clients of a user
        counter ketcd_user_received_bytes each each(|totals| totals.received_bytes as f64);
        /// Bytes sent to the clients of a user
        counter ketcd_user_sent_bytes each each(|totals| totals.sent_bytes as f64);
        /// Time for which quotas have made the connections of a user wait
        counter ketcd_user_throttled_seconds each
            each(|totals| Duration::from_micros(totals.throttled_micros).as_secs_f64());
    }
}
