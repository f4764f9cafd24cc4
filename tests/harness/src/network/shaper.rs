//! Delays and drops the packets that are routed to a TUN device. Not every kernel has netem, which does the
//! same.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::Instant;

/// The MTU of all devices.
const MTU: usize = 1500;
/// A link with a limited rate drops a packet that would wait longer in its queue.
const QUEUE_MAX: Duration = Duration::from_millis(200);

/// What happens to the packets in one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Packets of more bytes are dropped, and no ICMP message tells the sender.
    Mtu(usize),
    Delay(Duration),
    BytesPerSecond(u32),
}

struct Packet {
    bytes: Vec<u8>,
    due: Instant,
}

/// Creates a TUN device, which exists until the file is closed.
pub(super) fn open(name: &str) -> io::Result<AsyncFd<File>> {
    let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;

    // SAFETY: zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    for (place, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *place = byte as libc::c_char;
    }

    // SAFETY: this call takes an `ifreq`, and does not keep the pointer.
    if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) } < 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: a file keeps its descriptor until it is dropped.
    Ok(unsafe { AsyncFd::register(file) }?)
}

/// Gives the packets of the device back to the router, in their order.
pub(super) async fn forward(device: AsyncFd<File>, shape: Shape) {
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::join!(receive(&device, shape, sender), send(device.get_ref(), receiver));
}

async fn receive(device: &AsyncFd<File>, shape: Shape, queue: UnboundedSender<Packet>) {
    let mut buffer = [0; MTU];
    let mut last_due = Instant::now();
    while let Ok(length) = device.async_io(Interest::READABLE, |mut file| file.read(&mut buffer)).await {
        let now = Instant::now();
        last_due = match shape {
            Shape::Mtu(mtu) if length > mtu => continue,
            Shape::Mtu(_) => now,
            Shape::Delay(delay) => now + delay,
            Shape::BytesPerSecond(_) if last_due > now + QUEUE_MAX => continue,
            Shape::BytesPerSecond(rate) => last_due.max(now) + Duration::from_secs(length as u64) / rate,
        };
        queue.send(Packet { bytes: buffer[..length].to_vec(), due: last_due }).ok();
    }
}

async fn send(mut device: &File, mut queue: UnboundedReceiver<Packet>) {
    while let Some(packet) = queue.recv().await {
        tokio::time::sleep_until(packet.due).await;
        device.write_all(&packet.bytes).expect("the router takes a packet");
    }
}
