//! A worker of Kafka Connect as a process.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::process::complaints;
use crate::{Java, Process, TIMEOUT, Wait};

const LISTENING: &str = "REST server listening at http://127.0.0.1:";
const LOGGING: &str = "rootLogger.level=INFO
rootLogger.appenderRefs=out
rootLogger.appenderRef.out.ref=out
appenders=out
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%p %c{1} %m%n
";

/// A worker process; killed when dropped.
pub struct Worker {
    process: Process,
}

impl Worker {
    /// Starts the main class `class` of Kafka Connect; `directory` gets the file with the settings of its
    /// log.
    pub fn start(class: &str, directory: &Path, files: &[PathBuf]) -> Self {
        let logging = directory.join("log4j2.properties");
        std::fs::write(&logging, LOGGING).expect("a directory of the test");
        let logging = format!("-Dlog4j2.configurationFile=file:{}", logging.display());
        let files = files.iter().map(|file| file.to_str().expect("UTF-8"));
        let words: Vec<&str> = [&logging, class].into_iter().chain(files).collect();
        Self { process: Java::Kafka.spawn("the worker", &words) }
    }

    /// Warnings and errors from the log, and its last lines.
    pub fn complaints(&self) -> String {
        complaints(&self.process.output())
    }

    /// Waits for a state, and fails if the worker ends.
    pub fn until(&mut self, what: &str, mut done: impl FnMut(&Self) -> bool) {
        let wait = Wait::until(what);
        while !done(self) {
            let ended = self.process.ended();
            assert!(ended.is_none(), "the worker ended with {ended:?}:\n{}", self.complaints());
            wait.again_blocking(self.complaints());
        }
    }

    /// Sends SIGTERM and waits for the end of the process.
    pub fn stop(mut self) {
        self.process.stop();
    }

    /// Sends a request to the worker; returns status and body.
    fn http(&self, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
        let printed = self.process.wait_for_line(0, LISTENING);
        let port = printed.split(LISTENING).nth(1).and_then(|rest| rest.split('/').next());
        let port: u16 = port.expect("it listens").parse().expect("a port");
        let mut socket = TcpStream::connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        write!(
            socket,
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        let mut response = String::new();
        socket.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_default();
        Ok((status, body.to_owned()))
    }

    /// Repeats a PUT until the worker accepts it.
    pub fn put(&mut self, path: &str, body: &Value) {
        let body = body.to_string();
        self.until(path, |worker| {
            let response = worker.http("PUT", path, &body);
            response.is_ok_and(|(status, _)| (200..300).contains(&status))
        });
    }
}
