//! Requests of every API and version with wrong counts and lengths. `tests/request_guard` measures the
//! allocations of decoding them; here a whole broker gets them.

use std::io::Write;
use std::net::TcpStream;

use bytes::{BufMut, BytesMut};
use harness::bodies::sample::{Sample, Tags};
use ketcd::handlers::REGISTRY;
use ketcd::protocol::apis::APIS;

use crate::broker::wire;
use crate::hostile::is_long;
use crate::hostile::shared::{others_are_served, shared};

#[tokio::test]
async fn wrong_counts_and_lengths_do_no_harm() {
    let mut sent = 0;
    let mut cases = 0usize;
    let seed = harness::seed();
    let step = if is_long() { 1 } else { 23 };
    for api in APIS {
        let Some(served) = REGISTRY.iter().find(|it| it.key == api.key) else { continue };
        for version in served.min..=served.max {
            let sample = Sample::random(api, version, seed, Tags::Known);
            let bodies = sample.marks.iter().flat_map(|mark| {
                mark.hostile(sample.bytes.len()).into_iter().map(|hostile| sample.with(mark, &hostile))
            });
            for body in bodies {
                cases += 1;
                if !cases.is_multiple_of(step) {
                    continue;
                }
                let mut frame = BytesMut::new();
                frame.put_i16(api.key);
                frame.put_i16(version);
                frame.put_i32(sent);
                frame.put_i16(-1);
                if version >= api.flexible_from {
                    frame.put_u8(0);
                }
                frame.put_slice(&body);
                // Some requests ask the broker to wait for weeks, so the answers are not read.
                let mut socket = TcpStream::connect(shared()).expect("the broker accepts connections");
                let _ = socket.write_all(&wire::framed(&frame));
                sent += 1;
            }
        }
    }
    assert!(sent > 500, "{sent} requests");
    others_are_served(shared()).await;
}
