//! The tests that take long, or that need a real etcd and are not cases for every server.

mod differential;
mod etcdctl;
mod outage;

use harness::store::Kind;

use super::backend::run;
use super::sequence::creators_get_distinct_sequential_keys;

#[test]
fn thousand_concurrent_creators_get_distinct_sequential_keys() {
    for kind in [Kind::Embedded, Kind::Debian, Kind::Current] {
        run(kind, async |backend| creators_get_distinct_sequential_keys(backend, 1_000, 3).await);
    }
}
