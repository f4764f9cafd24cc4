//! Serves Range requests, which read one or many keys with etcd's filters, sort orders and limits. This
//! module does no I/O.

use std::cmp::Ordering;
use std::sync::Arc;

use etcd_client::proto::{PbKeyValue, PbRangeRequest, PbRangeResponse, PbResponseHeader};

use super::check;
use super::error::RequestError;
use super::key_range::key_range;
use super::mvcc::{Live, Mvcc, Version};

/// A header with the revision. The service adds the ids.
pub fn header(revision: i64) -> PbResponseHeader {
    PbResponseHeader { revision, ..Default::default() }
}

/// The protobuf form of a version.
pub fn key_value(version: &Version, live: &Live) -> PbKeyValue {
    PbKeyValue { value: live.value.to_vec(), lease: live.lease, ..key_only(version, live) }
}

/// Checks that a revision can be read if `current` is the newest. 0 and below mean the newest.
pub const fn check_revision(map: &Mvcc, revision: i64, current: i64) -> Result<(), RequestError> {
    if revision > current {
        return Err(RequestError::FutureRevision);
    }
    if revision > 0 && revision < map.compacted() {
        return Err(RequestError::Compacted);
    }
    Ok(())
}

/// Serves a Range with `current` as the newest visible revision.
///
/// As in etcd, `count` is the number of all keys of the range at the revision, regardless of limit and
/// revision filters. A sort or a filter visits every key of the range; without them the copying stops at the
/// limit.
/// # Cost
/// One pass over the keys of the range. Copies only the result.
pub fn range(map: &Mvcc, request: &PbRangeRequest, current: i64) -> Result<PbRangeResponse, RequestError> {
    check::range(request)?;
    check_revision(map, request.revision, current)?;
    let at = if request.revision > 0 { request.revision } else { current };
    let keys = map.range(key_range(&request.key, &request.range_end), at);
    let mut response = PbRangeResponse { header: Some(header(current)), ..Default::default() };
    if request.count_only {
        response.count = count(keys.count());
        return Ok(response);
    }

    let limit = usize::try_from(request.limit).unwrap_or(0);
    // 0 means no bound.
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    let [min_mod, max_mod, min_create, max_create] = bounds;
    let is_within = |revision: i64, min: i64, max: i64| revision >= min && (max == 0 || revision <= max);
    let fetch = if limit > 0 && request.sort_order == 0 && bounds == [0; 4] {
        limit.saturating_add(1)
    } else {
        usize::MAX
    };
    let mut found = Vec::new();
    let mut total = 0_usize;
    for (version, live) in keys {
        total += 1;
        if total <= fetch
            && is_within(version.at.main, min_mod, max_mod)
            && is_within(live.create_revision, min_create, max_create)
        {
            found.push((version, live));
        }
    }
    sort(&mut found, request);
    response.count = count(total);
    response.more = limit > 0 && found.len() > limit;
    if response.more {
        found.truncate(limit);
    }
    let convert = if request.keys_only { key_only } else { key_value };
    response.kvs = found.into_iter().map(|(version, live)| convert(version, live)).collect();
    Ok(response)
}

/// The result of a read with `keys_only`. Without the lease, as in etcd 3.7; older servers return it.
fn key_only(version: &Version, live: &Live) -> PbKeyValue {
    PbKeyValue {
        key: version.key.to_vec(),
        create_revision: live.create_revision,
        mod_revision: version.at.main,
        version: live.version,
        ..Default::default()
    }
}

fn count(keys: usize) -> i64 {
    i64::try_from(keys).unwrap_or(i64::MAX)
}

type Found<'a> = (&'a Arc<Version>, &'a Live);

/// Sorts the result, which is in key order. Entries with equal sort keys stay in ascending key order. A
/// target other than the key without an order means ascending (etcd's applier).
fn sort(found: &mut [Found<'_>], request: &PbRangeRequest) {
    let is_descending = request.sort_order == 2;
    let compare: fn(&Found<'_>, &Found<'_>) -> Ordering = match request.sort_target {
        1 => |left, right| left.1.version.cmp(&right.1.version),
        2 => |left, right| left.1.create_revision.cmp(&right.1.create_revision),
        3 => |left, right| left.0.at.cmp(&right.0.at),
        4 => |left, right| left.1.value.cmp(&right.1.value),
        _ if is_descending => return found.reverse(),
        _ => return,
    };
    found.sort_by(|left, right| if is_descending { compare(right, left) } else { compare(left, right) });
}
