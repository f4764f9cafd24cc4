//! The standard error of a broker. A reader that stalls costs lines of the log, but never stops the broker.
//!
//! The queue of `tracing-appender` does not serve here: it is flushed only when it ends, and then prints to
//! stdout, which may be the same pipe.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::events;
use crate::sys::files::read;
use crate::warn;

/// Beyond this, the oldest lines are dropped: the last ones say why a process has ended.
const QUEUED_BYTES_MAX: usize = 4 << 20;
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

static HAS_WRITER: AtomicBool = AtomicBool::new(false);
static QUEUE: Mutex<Queue> = Mutex::new(Queue::new());
static CHANGED: Condvar = Condvar::new();

struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The lines that were dropped since the log has last said so.
    dropped: u64,
    is_writing: bool,
}

impl Queue {
    const fn new() -> Self {
        Self { lines: VecDeque::new(), bytes: 0, dropped: 0, is_writing: false }
    }

    fn push(&mut self, line: Vec<u8>) {
        while self.bytes + line.len() > QUEUED_BYTES_MAX && self.pop().is_some() {
            self.dropped += 1;
            events::LOG_LINES_DROPPED.count();
        }
        self.bytes += line.len();
        self.lines.push_back(line);
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.len())
    }
}

/// From now on, only a thread of its own waits for the reader. A file has no reader, and stays without a
/// queue, which a kill would lose.
pub fn start_writer() -> io::Result<()> {
    if HAS_WRITER.load(Ordering::Acquire) || read::is_stderr_a_file() {
        return Ok(());
    }

    std::thread::Builder::new().name("ketcd-stderr".to_owned()).spawn(write_queued)?;
    HAS_WRITER.store(true, Ordering::Release);
    std::panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// Writes whole lines. An error is ignored, because it could only be reported here.
pub fn write(lines: &[u8]) {
    if HAS_WRITER.load(Ordering::Acquire) {
        QUEUE.lock().push(lines.to_vec());
        CHANGED.notify_all();
    } else {
        let _ = io::stderr().write_all(lines);
    }
}

/// Waits until all lines are written, at most for [`FLUSH_WITHIN`].
pub fn flush() {
    CHANGED.wait_while_for(
        &mut QUEUE.lock(),
        |queue| queue.is_writing || !queue.lines.is_empty(),
        FLUSH_WITHIN,
    );
}

fn write_queued() {
    loop {
        let _ = io::stderr().write_all(&next_line());
        if let Some(lines) = take_dropped() {
            warn!(lines, "lines of this log were dropped, because stderr was not read in time");
        }
    }
}

fn next_line() -> Vec<u8> {
    let mut queue = QUEUE.lock();
    loop {
        let line = queue.pop();
        queue.is_writing = line.is_some();
        if let Some(line) = line {
            return line;
        }

        CHANGED.notify_all();
        CHANGED.wait(&mut queue);
    }
}

/// The number of dropped lines, once the reader has caught up.
fn take_dropped() -> Option<u64> {
    let mut queue = QUEUE.lock();
    (queue.dropped > 0 && queue.lines.is_empty()).then(|| std::mem::take(&mut queue.dropped))
}

/// The standard hook would wait for the reader without a limit.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }

    write(text.as_bytes());
    flush();
}

/// [`write()`] for the subscriber of `tracing`, which writes each line with one call.
pub(super) struct LineWriter;

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_its_oldest_lines() {
        let mut queue = Queue::new();
        for number in 0..10 {
            queue.push(vec![number; QUEUED_BYTES_MAX / 4]);
        }

        let kept: Vec<_> = std::iter::from_fn(|| queue.pop()).map(|line| line[0]).collect();
        assert_eq!((kept, queue.dropped, queue.bytes), (vec![6, 7, 8, 9], 6, 0));
    }
}
