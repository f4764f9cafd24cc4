//! The limit for any broker: a loop that answers fetches with `sendfile`. It checks nothing and searches
//! nothing, because all its batches have one size.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use bytes::{BufMut as _, Bytes};
use harness::client::batch;
use kafka_protocol::messages::{FetchRequest, RequestHeader};
use kafka_protocol::protocol::Decodable as _;

use super::reader::{Reader, VERSION};
use super::{Pass, RECORD_BYTES, RECORDS, Shape, TOPIC};
use crate::cpu;

/// The bytes of a response before its topic's name and after it, and before the records of each partition.
const RESPONSE_HEAD_BYTES: usize = 4 + 4 + 4 + 2 + 4;
const PARTITION_HEAD_BYTES: usize = 4 + 2 + 8 + 8 + 4 + 4;

/// A file of batches for each partition.
pub struct Files {
    files: Vec<File>,
    /// Of each file.
    batches: usize,
    batch_bytes: usize,
    batch_records: usize,
}

impl Files {
    /// Writes one batch at a time, as a broker does.
    pub fn write(data: &Path, shape: Shape) -> Self {
        let batch_records = shape.batch_bytes / (RECORD_BYTES + 10);
        let mut batch = batch(&vec!["x".repeat(RECORD_BYTES).as_str(); batch_records]).to_vec();
        let batches = RECORDS / batch_records / shape.partitions as usize;
        let create = |partition| File::create_new(data.join(format!("{partition}.log"))).expect("a file");
        let files: Vec<File> = (0..shape.partitions).map(create).collect();
        for number in 0..batches {
            batch[..8].copy_from_slice(&((number * batch_records) as u64).to_be_bytes());
            files.iter().for_each(|mut file| file.write_all(&batch).expect("a write"));
        }
        Self { files, batches, batch_bytes: batch.len(), batch_records }
    }

    /// Serves one reader that reads everything.
    pub fn read_once(&self) -> Pass {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut reader = Reader::connect(&listener.local_addr().expect("an address").to_string(), None);
        std::thread::scope(|scope| {
            let server = scope.spawn(|| {
                self.serve(listener.accept().expect("a connection").0);
                cpu::thread()
            });
            let pass = Pass::of(|| reader.read_all(self.files.len() as i32));
            drop(reader);
            Pass { cpu_seconds: server.join().expect("the loop ends"), ..pass }
        })
    }

    fn serve(&self, mut socket: TcpStream) {
        socket.set_nodelay(true).expect("an option");
        let mut size = [0; 4];
        while socket.read_exact(&mut size).is_ok() {
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            socket.read_exact(&mut frame).expect("a request");
            let mut frame = Bytes::from(frame);
            RequestHeader::decode(&mut frame, 1).expect("a header");
            self.respond(&socket, &FetchRequest::decode(&mut frame, VERSION).expect("a fetch"));
        }
    }

    fn respond(&self, socket: &TcpStream, request: &FetchRequest) {
        let mut left = request.max_bytes as usize;
        let mut parts = Vec::new();
        for asked in &request.topics[0].partitions {
            let first = asked.fetch_offset as usize / self.batch_records;
            let fitting = left.min(asked.partition_max_bytes as usize) / self.batch_bytes;
            let bytes = fitting.min(self.batches - first) * self.batch_bytes;
            left -= bytes;
            parts.extend((bytes > 0).then_some((asked.partition, first * self.batch_bytes, bytes)));
        }
        let records_bytes = request.max_bytes as usize - left;
        let mut head = Vec::new();
        head.put_u32(
            (RESPONSE_HEAD_BYTES + TOPIC.len() + parts.len() * PARTITION_HEAD_BYTES + records_bytes) as u32,
        );
        // The correlation id and the throttle time, then one topic.
        [0, 0, 1].into_iter().for_each(|field| head.put_i32(field));
        head.put_u16(TOPIC.len() as u16);
        head.put_slice(TOPIC.as_bytes());
        head.put_u32(parts.len() as u32);
        for (partition, position, bytes) in parts {
            head.put_i32(partition);
            // No error, the high watermark and the last stable offset, and no aborted transactions.
            head.put_i16(0);
            (0..2).for_each(|_| head.put_u64((self.batches * self.batch_records) as u64));
            head.put_i32(0);
            head.put_u32(bytes as u32);
            let sent = socket2::SockRef::from(socket).send_with_flags(&head, libc::MSG_MORE).expect("a send");
            assert_eq!(sent, head.len(), "a blocking socket takes everything");
            head.clear();
            let end = (position + bytes) as u64;
            let mut position = position as u64;
            while position < end {
                let bytes = (end - position) as usize;
                rustix::fs::sendfile(socket, &self.files[partition as usize], Some(&mut position), bytes)
                    .expect("a send");
            }
        }
    }
}
