//! Applies client quotas. Each broker counts for itself, as in Kafka.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use ketcd_base::types::Moment;
use ketcd_base::types::quota::{Quota, QuotaEntity, QuotaName};
use ketcd_base::types::throttle::Throttle;
use ketcd_metadata::image::{ClusterImage, ConfigEntity};
use parking_lot::Mutex;

use super::Auth;
use crate::errors::ApiError;

/// Idle clients are evicted only when more than this many clients have quotas.
const CLIENTS_KEPT: usize = 10_000;

/// A quota that limits a client.
#[derive(Debug, Clone)]
pub struct Limit {
    quota: Quota,
    /// The entity whose clients count against the same quota.
    group: QuotaEntity,
    per_second: f64,
    burst: Duration,
}

impl Limit {
    /// The burst that the client may use.
    pub fn at_once(&self) -> f64 {
        self.per_second * self.burst.as_secs_f64()
    }
}

/// What clients have used of their quotas.
#[derive(Default)]
pub struct Quotas(Mutex<Clients>);

#[derive(Default)]
struct Clients {
    /// The key is the hash of quota and entity, because clients can make their ids arbitrarily long.
    usage: HashMap<u64, Throttle>,
    hasher: RandomState,
    /// The number of clients at which the idle ones are evicted.
    forgets_at: usize,
}

impl Quotas {
    /// Counts `amount`. Returns how long the client must pause.
    fn add(&self, limit: &Limit, amount: f64, now: Moment) -> Duration {
        let mut clients = self.0.lock();
        let Clients { usage, hasher, forgets_at } = &mut *clients;
        if usage.len() > CLIENTS_KEPT.max(*forgets_at) {
            usage.retain(|_, usage| usage.left(now) > 0.0);
            *forgets_at = usage.len() * 2;
        }
        let usage = usage.entry(hasher.hash_one((limit.quota, &limit.group))).or_default();
        usage.add_with_burst(amount, limit.per_second, limit.burst, now)
    }
}

/// The first of `entities` with a quota, and the quota.
fn find(image: &ClusterImage, quota: Quota, entities: &[QuotaEntity]) -> Option<(usize, f64)> {
    entities.iter().enumerate().find_map(|(place, entity)| Some((place, image.quota(entity, quota)?)))
}

/// Replaces defaults in `entity` by the names of one client.
fn with_names(entity: QuotaEntity, user: &str, client_id: &str) -> QuotaEntity {
    let named = |part: Option<QuotaName>, name: &str| part.map(|_| QuotaName::Is(name.to_owned()));
    QuotaEntity { user: named(entity.user, user), client_id: named(entity.client_id, client_id), ..entity }
}

impl Auth {
    /// Whether clients can have quotas.
    pub fn has_quotas(&self) -> bool {
        self.cx.image().has_quotas()
    }

    pub fn limit(&self, quota: Quota, user: &str, client_id: &str) -> Option<Limit> {
        let entities = QuotaEntity::of_client(user, client_id);
        let (place, per_second) = find(&self.cx.image(), quota, &entities)?;
        let group = with_names(entities.into_iter().nth(place)?, user, client_id);
        let keys = &self.cx.broker_config().quotas;
        let burst = if quota == Quota::ControllerMutations { keys.mutation_burst() } else { keys.burst() };
        Some(Limit { quota, group, per_second, burst })
    }

    /// Counts `amount` against a quota. Returns how long the client must pause.
    pub fn count(&self, limit: &Limit, amount: f64) -> Duration {
        self.quotas.add(limit, amount, self.cx.clock.moment())
    }

    /// Replaces the quotas of `entity` by those that `change` returns.
    pub async fn alter_quotas(
        &self,
        entity: QuotaEntity,
        change: impl FnMut(&BTreeMap<String, String>) -> Result<BTreeMap<String, String>, ApiError>
        + Send
        + 'static,
        who: &str,
    ) -> Result<(), ApiError> {
        self.cx.change_settings(ConfigEntity::Quota(entity), change, who).await.map(drop)
    }

    /// Whether the quota for connections admits a new one from this address.
    pub fn admits_connection(&self, address: IpAddr) -> bool {
        if !self.has_quotas() {
            return true;
        }
        let entities = QuotaEntity::of_address(&address.to_string());
        let [group, _] = entities.clone();
        let found = find(&self.cx.image(), Quota::Connections, &entities);
        found.is_none_or(|(_, per_second)| {
            let burst = self.cx.broker_config().quotas.burst();
            let limit = Limit { quota: Quota::Connections, group, per_second, burst };
            let is_admitted = self.count(&limit, 0.0).is_zero();
            if is_admitted {
                // Refused connections do not count.
                let _ = self.count(&limit, 1.0);
            }
            is_admitted
        })
    }
}
