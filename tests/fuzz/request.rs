//! A request frame as a connection receives it, without its length: header, guard, decoder.

use bytes::Bytes;
use harness::bodies::codec;
use ketcd::protocol::{codec::header, guard};

pub fn run(data: &[u8]) {
    let frame = Bytes::copy_from_slice(data);
    let Ok((header, body)) = header::parse(&frame) else { return };
    let key = header.api_key;
    let version = header.api_version;
    if guard::check(key, version, &body).is_err() || !codec::keys().contains(&key) {
        return;
    }
    // The guard does not validate strings: the decoder refuses those that are not UTF-8.
    if codec::decode(key, version, &body) && matches!(key, 0 | 1) {
        codec::compare_with_ours(key, version, &body);
    }
}
