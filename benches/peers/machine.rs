//! What the machine itself needs for the same bytes, without a broker.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::measure::median;

use crate::cpu;
use crate::table::{Figure, Table};

/// One write, in bytes: a large batch, no multiple of a page.
const PIECE: usize = 256 * 1024 - 500;
/// Number of pieces: 1 GB.
const PIECES: usize = 3820;
const GIGABYTES: f64 = (PIECE * PIECES) as f64 / 1e9;
const ROUND_TRIPS: usize = 2000;
const SYNCS: usize = 200;

pub fn measure(data: &Path, table: &mut Table) {
    let mut add = |name, unit, value| table.add("machine", Figure::new(name, unit, value));
    let before = cpu::machine();
    std::thread::sleep(Duration::from_secs(1));
    add("CPU use without load", "CPU-s/s", cpu::machine() - before);

    let (seconds, cpu_seconds) = receive(data, |_, _| ());
    add("TCP on loopback: throughput", "MB/s", GIGABYTES * 1000.0 / seconds);
    add("TCP on loopback: the receiver's CPU", "CPU-s/GB", cpu_seconds / GIGABYTES);

    let file = preallocated(data, "received");
    let (seconds, cpu_seconds) =
        receive(data, |piece, position| file.write_all_at(piece, position).expect("a write"));
    add("received and stored: throughput", "MB/s", GIGABYTES * 1000.0 / seconds);
    add("received and stored: CPU", "CPU-s/GB", cpu_seconds / GIGABYTES);

    let file = preallocated(data, "pages");
    add("stored in new pages", "CPU-s/GB", store(&file));
    add("stored in the same pages again", "CPU-s/GB", store(&file));

    let begun = Instant::now();
    store(&preallocated(data, "written"));
    cpu::write_back(data);
    add("written to the disk", "MB/s", GIGABYTES * 1000.0 / begun.elapsed().as_secs_f64());

    add("TCP round trip, 100 B: p50", "us", median(&round_trips()));
    add("100 B appended and fdatasync: p50", "us", median(&syncs(&preallocated(data, "synced"))));
}

/// Waits until the disk has been quiet for a second, at most ten. After a sync of gigabytes, the host of a
/// virtual machine still writes: for seconds, some syncs of a few bytes take 100 ms.
pub fn wait_for_disk(data: &Path) {
    let file = tempfile::tempfile_in(data).expect("a file");
    let begun = Instant::now();
    let mut quiet_since = begun;
    while quiet_since.elapsed() < Duration::from_secs(1) && begun.elapsed() < Duration::from_secs(10) {
        if syncs(&file).iter().any(|time_us| *time_us > 5_000.0) {
            quiet_since = Instant::now();
        }
    }
}

/// Sends 1 GB over loopback to `store`. Returns the time, and the CPU time without that of the sender.
fn receive(data: &Path, store: impl Fn(&[u8], u64)) -> (f64, f64) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let before = cpu::machine();
    let sender = std::thread::spawn(move || {
        let mut stream = TcpStream::connect(address).expect("a connection");
        let piece = vec![7; PIECE];
        (0..PIECES).for_each(|_| stream.write_all(&piece).expect("a send"));
        cpu::thread()
    });
    let (mut stream, _) = listener.accept().expect("a connection");
    let mut piece = vec![0; PIECE];
    let begun = Instant::now();
    for number in 0..PIECES {
        stream.read_exact(&mut piece).expect("the piece arrives");
        store(&piece, (number * PIECE) as u64);
    }
    let seconds = begun.elapsed().as_secs_f64();
    let sender = sender.join().expect("the sender ends");
    cpu::write_back(data);
    (seconds, cpu::machine() - before - sender)
}

fn preallocated(data: &Path, name: &str) -> File {
    let file = File::create(data.join(name)).expect("a file");
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&file, flags, 0, (PIECE * PIECES) as u64).expect("space for 1 GB");
    file
}

/// CPU seconds of this thread per GB.
fn store(file: &File) -> f64 {
    let piece = vec![7; PIECE];
    let before = cpu::thread();
    (0..PIECES).for_each(|number| file.write_all_at(&piece, (number * PIECE) as u64).expect("a write"));
    (cpu::thread() - before) / GIGABYTES
}

fn round_trips() -> Vec<f64> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let echo = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        stream.set_nodelay(true).expect("an option");
        let mut message = [0; 100];
        while stream.read_exact(&mut message).is_ok() {
            stream.write_all(&message).expect("a send");
        }
    });
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_nodelay(true).expect("an option");
    let mut message = [7; 100];
    let times = (0..ROUND_TRIPS).map(|_| {
        microseconds(|| {
            stream.write_all(&message).expect("a send");
            stream.read_exact(&mut message).expect("the echo");
        })
    });
    let times = times.collect();
    drop(stream);
    echo.join().expect("the echo ends");
    times
}

fn syncs(file: &File) -> Vec<f64> {
    let sync = |number: usize| {
        microseconds(|| {
            file.write_all_at(&[7; 100], (number * 100) as u64).expect("a write");
            file.sync_data().expect("a sync");
        })
    };
    (0..SYNCS).map(sync).collect()
}

fn microseconds(work: impl FnOnce()) -> f64 {
    let begun = Instant::now();
    work();
    begun.elapsed().as_secs_f64() * 1e6
}
