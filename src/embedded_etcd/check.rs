//! Checks that depend only on the request. etcd's gRPC layer runs them first as well (`v3rpc/key.go`).

use std::collections::BTreeSet;

use etcd_client::proto::{
    PbDeleteRequest, PbPutRequest, PbRangeRequest, PbTxnOpRequest, PbTxnRequest, PbTxnRequestOp,
};
use tonic_prost::prost::Message;

use super::error::RequestError;
use super::key_range::{KeyRange, contains, key_range};

/// Maximum number of compares, of operations on success, and of operations on failure in one Txn. Nested ones
/// count with their parents (etcd's `--max-txn-ops` default).
pub const MAX_TXN_OPS: usize = 128;
/// The largest request (etcd's `--max-request-bytes` default).
pub const MAX_REQUEST_BYTES: usize = 3 << 19;

/// Checks a Range, except its revision.
pub fn range(request: &PbRangeRequest) -> Result<(), RequestError> {
    check_key(&request.key)?;
    let is_sortable = (0..=2).contains(&request.sort_order) && (0..=4).contains(&request.sort_target);
    if is_sortable { Ok(()) } else { Err(RequestError::InvalidSortOption) }
}

/// Checks a Put.
///
/// Refuses an empty key, a value with `ignore_value`, a lease with `ignore_lease`, and what is too large.
pub fn put(request: &PbPutRequest) -> Result<(), RequestError> {
    put_fields(request)?;
    check_size(request)
}

/// Checks a DeleteRange.
pub fn delete(request: &PbDeleteRequest) -> Result<(), RequestError> {
    check_key(&request.key)?;
    check_size(request)
}

/// Checks a whole Txn, nested ones included.
///
/// Refuses invalid operations, too many of them, a key that is changed twice in one branch, and what is too
/// large.
pub fn txn(request: &PbTxnRequest) -> Result<(), RequestError> {
    txn_fields(request, MAX_TXN_OPS)?;
    changed_keys(&request.success)?;
    changed_keys(&request.failure)?;
    check_size(request)
}

const fn check_key(key: &[u8]) -> Result<(), RequestError> {
    if key.is_empty() { Err(RequestError::EmptyKey) } else { Ok(()) }
}

fn check_size(request: &impl Message) -> Result<(), RequestError> {
    if request.encoded_len() > MAX_REQUEST_BYTES { Err(RequestError::RequestTooLarge) } else { Ok(()) }
}

fn put_fields(request: &PbPutRequest) -> Result<(), RequestError> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(RequestError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(RequestError::LeaseProvided);
    }
    Ok(())
}

/// `remaining` is the number of operations that the parents left of [`MAX_TXN_OPS`].
fn txn_fields(request: &PbTxnRequest, remaining: usize) -> Result<(), RequestError> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let Some(remaining) = remaining.checked_sub(ops) else {
        return Err(RequestError::TooManyOps);
    };
    request.compare.iter().try_for_each(|compare| check_key(&compare.key))?;
    request.success.iter().chain(&request.failure).try_for_each(|op| match &op.request {
        Some(PbTxnOpRequest::RequestRange(range_request)) => range(range_request),
        Some(PbTxnOpRequest::RequestPut(put)) => put_fields(put),
        Some(PbTxnOpRequest::RequestDeleteRange(delete)) => check_key(&delete.key),
        Some(PbTxnOpRequest::RequestTxn(nested)) => txn_fields(nested, remaining),
        None => Err(RequestError::KeyNotFound),
    })
}

/// The keys that a branch puts and the ranges that it deletes. Fails if it would change a key twice.
///
/// Both branches of a nested Txn may put the same key: only one of them runs.
fn changed_keys(ops: &[PbTxnRequestOp]) -> Result<(BTreeSet<&[u8]>, Vec<KeyRange<'_>>), RequestError> {
    let mut puts = BTreeSet::new();
    let mut deletes: Vec<KeyRange<'_>> = Vec::new();
    for op in ops {
        let Some(PbTxnOpRequest::RequestDeleteRange(delete)) = &op.request else { continue };
        deletes.push(key_range(&delete.key, &delete.range_end));
    }

    for op in ops {
        let Some(PbTxnOpRequest::RequestTxn(nested)) = &op.request else { continue };
        let (then_puts, then_deletes) = changed_keys(&nested.success)?;
        let (else_puts, else_deletes) = changed_keys(&nested.failure)?;
        for key in then_puts.union(&else_puts) {
            if puts.contains(key) || deletes.iter().any(|range| contains(range, key)) {
                return Err(RequestError::DuplicateKey);
            }
        }
        puts.extend(then_puts);
        puts.extend(else_puts);
        deletes.extend(then_deletes);
        deletes.extend(else_deletes);
    }

    for op in ops {
        let Some(PbTxnOpRequest::RequestPut(put)) = &op.request else { continue };
        let key = put.key.as_slice();
        if deletes.iter().any(|range| contains(range, key)) || !puts.insert(key) {
            return Err(RequestError::DuplicateKey);
        }
    }
    Ok((puts, deletes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_op(key: &str) -> PbTxnRequestOp {
        PbTxnRequestOp {
            request: Some(PbTxnOpRequest::RequestPut(PbPutRequest { key: key.into(), ..Default::default() })),
        }
    }

    fn delete_op(key: &str, range_end: &str) -> PbTxnRequestOp {
        PbTxnRequestOp {
            request: Some(PbTxnOpRequest::RequestDeleteRange(PbDeleteRequest {
                key: key.into(),
                range_end: range_end.into(),
                prev_kv: false,
            })),
        }
    }

    fn nested(success: Vec<PbTxnRequestOp>, failure: Vec<PbTxnRequestOp>) -> PbTxnRequestOp {
        PbTxnRequestOp {
            request: Some(PbTxnOpRequest::RequestTxn(PbTxnRequest { compare: Vec::new(), success, failure })),
        }
    }

    fn check_success(success: Vec<PbTxnRequestOp>) -> Result<(), RequestError> {
        txn(&PbTxnRequest { success, ..Default::default() })
    }

    #[test]
    fn branch_must_not_change_a_key_twice() {
        let duplicate = Err(RequestError::DuplicateKey);
        assert_eq!(check_success(vec![put_op("a"), put_op("b")]), Ok(()));
        assert_eq!(check_success(vec![put_op("a"), put_op("a")]), duplicate);
        assert_eq!(check_success(vec![put_op("b"), delete_op("a", "c")]), duplicate);
        assert_eq!(check_success(vec![put_op("c"), delete_op("a", "c")]), Ok(()));
        assert_eq!(check_success(vec![delete_op("a", "c"), delete_op("b", "")]), Ok(()));
        assert_eq!(check_success(vec![put_op("a"), nested(vec![put_op("a")], vec![])]), duplicate);
        assert_eq!(check_success(vec![nested(vec![put_op("a")], vec![put_op("a")])]), Ok(()));
        assert_eq!(
            check_success(vec![nested(vec![put_op("a")], vec![]), nested(vec![], vec![put_op("a")])]),
            duplicate
        );
    }

    #[test]
    fn nested_operations_count_with_their_parents() {
        let ops = |count: usize, from: usize| {
            (from..from + count).map(|n| put_op(&n.to_string())).collect::<Vec<_>>()
        };
        assert_eq!(check_success(ops(MAX_TXN_OPS, 0)), Ok(()));
        assert_eq!(check_success(ops(MAX_TXN_OPS + 1, 0)), Err(RequestError::TooManyOps));
        let mut outer = ops(100, 0);
        outer.push(nested(ops(27, 1000), vec![]));
        assert_eq!(check_success(outer.clone()), Ok(()));
        outer.push(put_op("one more"));
        assert_eq!(check_success(outer), Err(RequestError::TooManyOps));
    }
}
