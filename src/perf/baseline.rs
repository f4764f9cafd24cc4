//! Measures round trips to an echo server: the cost of the machine and this client without a broker.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::Clock;
use ketcd_client::BrokerConn;
use ketcd_operations::client::CLIENT_ID;
use ketcd_operations::prelude::*;
use ketcd_security::client::ClientSecurity;

use super::latencies::{Latencies, LatencySummary};
use super::pace::{Pacer, Schedule};

/// Measured round trips.
const ROUND_TRIPS: u32 = 3000;
/// Warm-up round trips.
const WARM_UP: u32 = 300;
/// Largest response: the echo server responds with a small message, as a broker does.
const RESPONSE_BYTES: usize = 48;
/// Lowest rate per second, which limits the duration of the measurement.
const RATE_MIN: f64 = 500.0;

/// Measures round trips of messages of `size` bytes with small responses, at `rate` per second (without
/// `rate`: as fast as possible).
pub fn echo(rate: Option<f64>, size: usize) -> LocalBoxFuture<'static, Outcome<Option<LatencySummary>>> {
    Box::pin(async move {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let address = listener.local_addr()?.to_string();
        std::thread::spawn(move || listener.accept().map(|(socket, _)| respond(socket)));
        let mut peer =
            BrokerConn::connect_bare(&ClientSecurity::default(), &address, CLIENT_ID, Duration::from_secs(5))
                .await?;
        let mut frame = u32::try_from(size).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        frame.resize(size + 4, 0);
        let clock = Clock::system();
        let pacer = Pacer::new()?;
        let mut latencies = Latencies::default();
        let schedule = rate.map(|rate| Schedule::new(clock.moment(), rate.max(RATE_MIN), 0, 1));
        for index in 0..ROUND_TRIPS + WARM_UP {
            let moment = schedule.map(|schedule| schedule.moment(index));
            if let Some(moment) = moment {
                pacer.until(moment).await?;
            }
            let since = moment.unwrap_or_else(|| clock.moment());
            peer.call_bytes(&frame).await?;
            if index >= WARM_UP {
                latencies.record(clock.moment() - since);
            }
        }
        Ok(latencies.summary())
    })
}

/// Responds to each message of one connection until it closes.
fn respond(mut socket: TcpStream) -> std::io::Result<()> {
    socket.set_nodelay(true)?;
    let mut reply = u32::try_from(RESPONSE_BYTES).unwrap_or_default().to_be_bytes().to_vec();
    reply.resize(RESPONSE_BYTES + 4, 0);
    let mut message = Vec::new();
    loop {
        let mut prefix = [0; 4];
        socket.read_exact(&mut prefix)?;
        message.resize(usize::try_from(u32::from_be_bytes(prefix)).unwrap_or_default(), 0);
        socket.read_exact(&mut message)?;
        socket.write_all(&reply)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn all_measured_round_trips_are_counted() {
        let summary = echo(None, 100).await.unwrap().unwrap();
        assert_eq!(summary.count, u64::from(ROUND_TRIPS));
        assert!(summary.p50 > 0.0 && summary.p50 <= summary.max, "{summary:?}");
    }
}
