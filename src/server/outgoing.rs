//! The bytes that wait for the socket of a connection. Consecutive chunks are sent in one vectored write, and
//! those that come with their file by `sendfile`, unless the connection has TLS.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use ketcd_base::sys::files::{pages, sendfile::MappedFile};
use ketcd_base::sys::socket::send_flags;
use ketcd_base::types::{Moment, task};
use ketcd_handlers::Response;
use ketcd_security::stream::{self, Stream};
use smallvec::SmallVec;
use socket2::SockRef;
use tokio::io::{AsyncWrite, Interest};
use tokio::net::TcpStream;

/// Maximum number of chunks in one write.
const WRITE_CHUNKS_MAX: usize = 64;
/// Fetched records were in memory when they were read. After this time in the queue they may have been
/// evicted: a disk with 1 GB/s replaces the page cache of a broker with 256 MiB in 200 ms.
const RESIDENT_FOR: Duration = Duration::from_millis(50);

/// Where the bytes go.
pub(super) trait Destination: AsyncWrite + Unpin {
    /// The socket, if bytes are sent as they are.
    fn plain_socket(&self) -> Option<&TcpStream>;
}

impl Destination for Stream {
    fn plain_socket(&self) -> Option<&TcpStream> {
        match self {
            stream::Plain(socket) => Some(socket),
            stream::Tls(_) => None,
        }
    }
}

struct Chunk {
    bytes: Bytes,
    file: Option<Box<MappedFile>>,
}

#[derive(Default)]
pub(super) struct Outgoing {
    chunks: VecDeque<Chunk>,
    size_bytes: usize,
    /// The time of the first write since the queue was empty.
    writes_since: Option<Moment>,
    /// Reads evicted pages of the first chunks again.
    loading: Option<task::Output<io::Result<()>>>,
}

impl Outgoing {
    pub(super) const fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(super) fn push(&mut self, Response { chunks, mut files, .. }: Response) {
        for bytes in chunks.into_iter().filter(|chunk| !chunk.is_empty()) {
            self.size_bytes += bytes.len();
            self.chunks.push_back(Chunk { file: files.take(&bytes).map(Box::new), bytes });
        }
    }

    /// Makes one write of at most `bytes_max`, and returns its size. The queue must not be empty.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut impl Destination,
        now: Moment,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        // Only a reader that is behind gets records from a file. These records may have been read ahead long
        // before their fetch, and so may be the next that Linux evicts.
        let has_file = self.chunks.iter().take(WRITE_CHUNKS_MAX).any(|chunk| chunk.file.is_some());
        if now > *self.writes_since.get_or_insert(now) + RESIDENT_FOR || has_file {
            // Pages that were loaded for a full socket could be evicted again before the client reads on.
            if let Some(socket) = to.plain_socket() {
                ready!(socket.poll_write_ready(cx))?;
            }
            ready!(self.poll_resident(cx, bytes_max))?;
        }

        let written = if has_file && let Some(socket) = to.plain_socket() {
            ready!(self.poll_send(cx, socket, bytes_max))?
        } else {
            ready!(Pin::new(to).poll_write_vectored(cx, &slices(self.chunks.iter(), bytes_max)))?
        };

        if written == 0 {
            return Poll::Ready(Err(ErrorKind::WriteZero.into()));
        }
        self.remove(written);
        Poll::Ready(Ok(written))
    }

    /// Ready when the next `bytes_max` are in memory, so that this thread does not wait for a disk.
    fn poll_resident(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<io::Result<()>> {
        if self.loading.is_none() {
            let next = slices(self.chunks.iter(), bytes_max);
            let evicted = next.iter().zip(&self.chunks).filter(|(slice, _)| !pages::are_resident(slice));
            let evicted: Vec<Bytes> =
                evicted.map(|(slice, chunk)| chunk.bytes.slice(..slice.len())).collect();
            if !evicted.is_empty() {
                let load = move || evicted.iter().try_for_each(|bytes| pages::populate_exactly(bytes));
                self.loading = Some(task::spawn_blocking(load));
            }
        }

        let Some(loading) = &mut self.loading else { return Poll::Ready(Ok(())) };
        let loaded = ready!(Pin::new(loading).poll(cx));
        self.loading = None;
        Poll::Ready(loaded?)
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        socket: &TcpStream,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(socket.poll_write_ready(cx))?;
            match socket.try_io(Interest::WRITABLE, || self.send(socket, bytes_max)) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) if error.kind() == ErrorKind::Unsupported && self.forget_first_file() => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Sends the first chunk from its file, or else the chunks before the next file.
    fn send(&self, socket: &TcpStream, bytes_max: usize) -> io::Result<usize> {
        if let Some(Chunk { bytes, file: Some(file) }) = self.chunks.front() {
            return file.send(bytes.get(..bytes_max).unwrap_or(bytes), socket);
        }

        let before = slices(self.chunks.iter().take_while(|chunk| chunk.file.is_none()), bytes_max);
        let flags = send_flags(before.len() < self.chunks.len());
        SockRef::from(socket).send_vectored_with_flags(&before, flags)
    }

    /// Returns whether the first chunk had a file.
    fn forget_first_file(&mut self) -> bool {
        self.chunks.front_mut().and_then(|chunk| chunk.file.take()).is_some()
    }

    /// Removes the bytes that were written.
    fn remove(&mut self, mut written: usize) {
        self.size_bytes = self.size_bytes.saturating_sub(written);
        while let Some(chunk) = self.chunks.front_mut() {
            if written < chunk.bytes.len() {
                return chunk.bytes.advance(written);
            }
            written -= chunk.bytes.len();
            self.chunks.pop_front();
        }
    }

    /// To be called when all responses are sent. Releases memory after a burst.
    pub(super) fn release_unused_memory(&mut self) {
        self.writes_since = None;
        if self.chunks.capacity() > WRITE_CHUNKS_MAX {
            self.chunks = VecDeque::new();
        }
    }
}

/// The first chunks, with at most `bytes_max` in total.
fn slices<'a>(
    chunks: impl Iterator<Item = &'a Chunk>,
    bytes_max: usize,
) -> SmallVec<IoSlice<'a>, WRITE_CHUNKS_MAX> {
    let mut left = bytes_max;
    let parts = chunks.take(WRITE_CHUNKS_MAX).map_while(|Chunk { bytes, .. }| {
        let part = bytes.get(..left).unwrap_or(bytes);
        left -= part.len();
        (!part.is_empty()).then(|| IoSlice::new(part))
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;

    use ketcd_base::sys::{FilesOfSlices, Map, Volume};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// More than the buffers of a socket hold.
    const FILE_BYTES: usize = 12 << 20;

    fn contents(seed: usize) -> Vec<u8> {
        (seed..seed + 251).map(|at| at as u8).collect::<Vec<_>>().repeat(FILE_BYTES / 251)
    }

    /// A map of one file, and another file in its place: the received bytes then show which way they took.
    fn map_and_other_file(directory: &std::path::Path) -> (Map, MappedFile) {
        std::fs::write(directory.join("mapped"), contents(0)).unwrap();
        std::fs::write(directory.join("sent"), contents(1)).unwrap();
        let volume = Volume::open(directory).unwrap();
        let map = volume.open_file("mapped").unwrap().map(contents(0).len()).unwrap();
        (map.clone(), MappedFile { file: Arc::new(volume.open_to_send("sent").unwrap()), map })
    }

    /// Sends a response, with this time between two writes.
    async fn received(response: Response, between_writes: Duration) -> Vec<u8> {
        let listener = TcpListener::bind(support::Ports::reserve().address()).await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream: Stream = stream::Plain(listener.accept().await.unwrap().0);
        let mut outgoing = Outgoing::default();
        let mut now = Moment::BOOT;
        let mut received = Vec::new();
        outgoing.push(response);
        let send = async move {
            while outgoing.size_bytes() > 0 {
                poll_fn(|cx| outgoing.poll_write(cx, &mut stream, now, 1 << 20)).await.unwrap();
                now += between_writes;
            }
        };
        tokio::join!(send, client.read_to_end(&mut received)).1.unwrap();
        received
    }

    #[tokio::test]
    async fn pieces_with_a_file_are_sent_from_it_in_their_order() {
        let directory = support::directory();
        let (map, file) = map_and_other_file(directory.path());
        let [first, second, third] = [7..9_000_000, 5..100, 9_000_000..map.len()];
        let slice = |range: &std::ops::Range<usize>| map.slice(range.clone()).unwrap();
        let mut files = FilesOfSlices::default();
        files.add(&slice(&first), file.clone());
        files.add(&slice(&third), file);
        let chunks = ["head".into(), slice(&first), slice(&second), slice(&third), "end".into()];
        let response = Response { chunks: chunks.into_iter().collect(), files, ..Response::default() };
        let mapped = contents(0);
        let sent = contents(1);
        let expected = [b"head", &sent[first], &mapped[second], &sent[third], b"end"].concat();
        assert!(received(response, Duration::ZERO).await == expected);
    }

    #[tokio::test]
    async fn records_that_are_evicted_while_they_wait_are_sent_whole() {
        let directory = support::directory();
        let (map, _) = map_and_other_file(directory.path());
        let file = std::fs::File::open(directory.path().join("mapped")).unwrap();
        file.sync_all().unwrap();
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        assert!(received(map.slice(0..map.len()).unwrap().into(), 2 * RESIDENT_FOR).await == contents(0));
    }
}
