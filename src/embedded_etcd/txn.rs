//! Applies the requests that change something. Each request creates at most one revision. This module does no
//! I/O.
//!
//! As in etcd: all compares, also nested ones, are evaluated before the first change. Then every operation on
//! the chosen path that could fail is checked, so that none fails later. Operations run in order and see the
//! changes of earlier ones.

use std::cmp::Ordering;
use std::sync::Arc;

use etcd_client::proto::{
    PbCompactionResponse, PbCompare, PbCompareTarget, PbDeleteRequest, PbDeleteResponse,
    PbLeaseGrantResponse, PbLeaseRevokeResponse, PbPutRequest, PbPutResponse, PbRangeRequest,
    PbRangeResponse, PbResponseHeader, PbResponseOp, PbTargetUnion, PbTxnOpRequest, PbTxnOpResponse,
    PbTxnRequest, PbTxnRequestOp, PbTxnResponse,
};
use ketcd_base::types::Moment;

use super::check;
use super::error::RequestError;
use super::key_range::key_range;
use super::mvcc::{Key, Live, Revision, Version};
use super::range::{check_revision, header, key_value, range};
use super::record::Record;
use super::store::Store;

/// The branch that each Txn of a request takes: first the outer one, then the nested ones of that branch in
/// order, each followed by its own nested ones.
type Path = Vec<bool>;

/// Executes one request: collects its changes. If it returns an error, nothing has changed.
pub struct Execution<'a> {
    store: &'a mut Store,
    now: Moment,
    /// The revision of the first change.
    next: i64,
    pub records: Vec<Record>,
}

impl<'a> Execution<'a> {
    /// Starts a request without changes.
    pub fn new(store: &'a mut Store, now: Moment) -> Self {
        let next = store.map.revision() + 1;
        Self { store, now, next, records: Vec::new() }
    }

    /// The newest revision visible to this request: its own after its first change.
    const fn revision(&self) -> i64 {
        self.store.map.revision()
    }

    /// A header with that revision. The service adds the ids.
    fn header(&self) -> Option<PbResponseHeader> {
        Some(header(self.revision()))
    }

    fn record(&mut self, record: Record) {
        self.store.replay(&record, self.now);
        self.records.push(record);
    }

    fn live(&self, key: &[u8]) -> Option<(&Arc<Version>, &Live)> {
        self.store.map.live_at(key, i64::MAX)
    }

    fn change(&mut self, key: Key, live: Option<Live>) {
        let sub = u32::try_from(self.records.len()).unwrap_or(u32::MAX);
        let at = Revision { main: self.next, sub };
        self.record(Record::Changed(Arc::new(Version { key, at, live })));
    }

    pub fn put(&mut self, request: PbPutRequest) -> Result<PbPutResponse, RequestError> {
        check::put(&request)?;
        self.check_put(&request)?;
        Ok(self.run_put(request))
    }

    pub fn delete(&mut self, request: &PbDeleteRequest) -> Result<PbDeleteResponse, RequestError> {
        check::delete(request)?;
        Ok(self.run_delete(request))
    }

    pub fn txn(&mut self, request: PbTxnRequest) -> Result<PbTxnResponse, RequestError> {
        check::txn(&request)?;
        let mut path = Path::new();
        self.choose_path(&request, &mut path);
        self.check_branch(&request, &mut path.iter().copied())?;
        Ok(self.run_branch(request, &mut path.into_iter()))
    }

    pub fn grant(&mut self, id: i64, ttl: i64) -> Result<PbLeaseGrantResponse, RequestError> {
        let ttl = self.store.leases.check_grant(id, ttl)?;
        self.record(Record::Granted { id, ttl });
        Ok(PbLeaseGrantResponse { header: self.header(), id, ttl, error: String::new() })
    }

    /// Deletes a lease, and its keys in one revision.
    pub fn revoke(&mut self, id: i64) -> Result<PbLeaseRevokeResponse, RequestError> {
        let keys = self.store.leases.get(id).ok_or(RequestError::LeaseNotFound)?.keys.clone();
        keys.into_iter().for_each(|key| self.change(key, None));
        self.record(Record::Revoked { id });
        Ok(PbLeaseRevokeResponse { header: self.header() })
    }

    /// Ends expired leases, each in a revision of its own.
    pub fn expire(&mut self) -> Result<(), RequestError> {
        for id in self.store.leases.ended(self.now) {
            let mut end = Execution::new(self.store, self.now);
            end.revoke(id)?;
            self.records.append(&mut end.records);
        }
        Ok(())
    }

    /// Drops the history before `revision`. All changes must be durable.
    pub fn compact(&mut self, revision: i64) -> Result<PbCompactionResponse, RequestError> {
        if revision <= self.store.map.compacted() {
            return Err(RequestError::Compacted);
        }
        if revision > self.revision() {
            return Err(RequestError::FutureRevision);
        }
        let dropped = self.store.map.compact(revision);
        self.records.push(Record::Compacted { revision, dropped });
        Ok(PbCompactionResponse { header: self.header() })
    }

    /// Checks whether a put can succeed.
    ///
    /// Fails if its lease does not exist, then if the key whose value or lease it keeps does not exist: in
    /// this order, as in etcd 3.7.
    fn check_put(&self, request: &PbPutRequest) -> Result<(), RequestError> {
        if request.lease != 0 && self.store.leases.get(request.lease).is_none() {
            return Err(RequestError::LeaseNotFound);
        }
        if (request.ignore_value || request.ignore_lease) && self.live(&request.key).is_none() {
            return Err(RequestError::KeyNotFound);
        }
        Ok(())
    }

    fn run_put(&mut self, request: PbPutRequest) -> PbPutResponse {
        let before = self.live(&request.key);
        let key = before.map(|(version, _)| Arc::clone(&version.key));
        let prev_kv = match before {
            Some((version, live)) if request.prev_kv => Some(key_value(version, live)),
            _ => None,
        };
        let (create_revision, version) =
            before.map_or((self.next, 1), |(_, live)| (live.create_revision, live.version + 1));
        let value = match before {
            Some((_, live)) if request.ignore_value => live.value.clone(),
            _ => request.value.into(),
        };
        let lease = match before {
            Some((_, live)) if request.ignore_lease => live.lease,
            _ => request.lease,
        };
        let live = Live { create_revision, version, lease, value };
        self.change(key.unwrap_or_else(|| request.key.into()), Some(live));
        PbPutResponse { header: self.header(), prev_kv }
    }

    /// Deletes the keys of a range. Creates no revision if there are none.
    fn run_delete(&mut self, request: &PbDeleteRequest) -> PbDeleteResponse {
        let mut keys = Vec::new();
        let mut prev_kvs = Vec::new();
        for (version, live) in self.store.map.range(key_range(&request.key, &request.range_end), i64::MAX) {
            keys.push(Arc::clone(&version.key));
            if request.prev_kv {
                prev_kvs.push(key_value(version, live));
            }
        }
        let deleted = i64::try_from(keys.len()).unwrap_or(i64::MAX);
        keys.into_iter().for_each(|key| self.change(key, None));
        PbDeleteResponse { header: self.header(), deleted, prev_kvs }
    }

    /// Evaluates all compares on the state before the request.
    fn choose_path(&self, request: &PbTxnRequest, path: &mut Path) {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        path.push(succeeded);
        for op in branch(request, succeeded) {
            if let Some(PbTxnOpRequest::RequestTxn(nested)) = &op.request {
                self.choose_path(nested, path);
            }
        }
    }

    /// A compare over a range must hold for each key in it. A missing key has revisions, version and lease 0;
    /// every comparison with its value fails, even "not equal".
    fn holds(&self, compare: &PbCompare) -> bool {
        let keys = key_range(&compare.key, &compare.range_end);
        let mut found = self.store.map.range(keys, i64::MAX).peekable();
        if found.peek().is_none() {
            return compare.target != PbCompareTarget::Value as i32 && key_holds(compare, None);
        }
        found.all(|entry| key_holds(compare, Some(entry)))
    }

    /// Checks all operations on the path.
    fn check_branch(
        &self,
        request: &PbTxnRequest,
        path: &mut dyn Iterator<Item = bool>,
    ) -> Result<(), RequestError> {
        let succeeded = path.next().unwrap_or(false);
        branch(request, succeeded).iter().try_for_each(|op| match &op.request {
            Some(PbTxnOpRequest::RequestRange(range)) => self.check_range(range),
            Some(PbTxnOpRequest::RequestPut(put)) => self.check_put(put),
            Some(PbTxnOpRequest::RequestTxn(nested)) => self.check_branch(nested, path),
            Some(PbTxnOpRequest::RequestDeleteRange(_)) | None => Ok(()),
        })
    }

    /// A negative revision means the newest, but in a Txn etcd still compares it with the compaction.
    fn check_range(&self, request: &PbRangeRequest) -> Result<(), RequestError> {
        if request.revision < 0 && request.revision < self.store.map.compacted() {
            return Err(RequestError::Compacted);
        }
        check_revision(&self.store.map, request.revision, self.revision())
    }

    fn run_branch(&mut self, request: PbTxnRequest, path: &mut dyn Iterator<Item = bool>) -> PbTxnResponse {
        let succeeded = path.next().unwrap_or(false);
        let ops = if succeeded { request.success } else { request.failure };
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            let response = match op.request {
                Some(PbTxnOpRequest::RequestRange(request)) => {
                    // Checked before the first change; a compaction never runs inside a Txn.
                    let found = range(&self.store.map, &request, self.revision());
                    PbTxnOpResponse::ResponseRange(found.unwrap_or_else(|_| PbRangeResponse::default()))
                }
                Some(PbTxnOpRequest::RequestPut(put)) => PbTxnOpResponse::ResponsePut(self.run_put(put)),
                Some(PbTxnOpRequest::RequestDeleteRange(delete)) => {
                    PbTxnOpResponse::ResponseDeleteRange(self.run_delete(&delete))
                }
                Some(PbTxnOpRequest::RequestTxn(nested)) => {
                    PbTxnOpResponse::ResponseTxn(self.run_branch(nested, path))
                }
                None => continue,
            };
            responses.push(PbResponseOp { response: Some(response) });
        }
        PbTxnResponse { header: self.header(), succeeded, responses }
    }
}

fn branch(request: &PbTxnRequest, succeeded: bool) -> &[PbTxnRequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// One compare on one key. A target without an operand is compared with 0 or the empty value. An unknown
/// target or operator never holds.
fn key_holds(compare: &PbCompare, entry: Option<(&Arc<Version>, &Live)>) -> bool {
    use PbTargetUnion::{CreateRevision, Lease, ModRevision, Value, Version};
    let Ok(target) = PbCompareTarget::try_from(compare.target) else { return false };
    let live = |number: fn(&Live) -> i64| entry.map_or(0, |(_, live)| number(live));
    let found = match target {
        PbCompareTarget::Version => live(|live| live.version),
        PbCompareTarget::Create => live(|live| live.create_revision),
        PbCompareTarget::Mod => entry.map_or(0, |(version, _)| version.at.main),
        PbCompareTarget::Lease => live(|live| live.lease),
        PbCompareTarget::Value => 0,
    };
    let ordering = match (target, &compare.target_union) {
        (PbCompareTarget::Value, operand) => {
            let wanted = if let Some(Value(wanted)) = operand { wanted.as_slice() } else { &[] };
            entry.map_or(&[][..], |(_, live)| &live.value).cmp(wanted)
        }
        (PbCompareTarget::Version, Some(Version(wanted)))
        | (PbCompareTarget::Create, Some(CreateRevision(wanted)))
        | (PbCompareTarget::Mod, Some(ModRevision(wanted)))
        | (PbCompareTarget::Lease, Some(Lease(wanted))) => found.cmp(wanted),
        _ => found.cmp(&0),
    };
    match compare.result {
        0 => ordering == Ordering::Equal,
        1 => ordering == Ordering::Greater,
        2 => ordering == Ordering::Less,
        3 => ordering != Ordering::Equal,
        _ => false,
    }
}
