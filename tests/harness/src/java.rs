//! Java programs, with options that make their start cheap. A benchmark that measures a Java program does not
//! use these.

use std::path::PathBuf;
use std::process::Command;

use crate::{Broker, Process, directory, peers, process, repository};

/// The libraries and test programs that a script of `tests/setup` has installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Java {
    /// `java.sh`: the client and Kafka Streams.
    Client,
    /// `java.sh`: the client of Kafka 4.4, for which there is no Kafka Streams yet.
    NewestClient,
    /// `kafka.sh`: Apache Kafka's broker, its tools and Kafka Connect.
    Kafka,
    /// `applications.sh`: Flink with its connector for Kafka.
    Flink,
}

impl Java {
    fn folder(self) -> PathBuf {
        peers().join(match self {
            Self::Client => "java",
            Self::NewestClient => "java-4.4",
            Self::Kafka => "kafka",
            Self::Flink => "flink",
        })
    }

    /// Why these programs cannot run, if they cannot.
    pub fn missing(self) -> Option<String> {
        let folder = self.folder();
        let is_installed = folder.join(".installed").exists();
        (!is_installed).then(|| format!("{} is not installed: run `make peers`", folder.display()))
    }

    /// The command for `words`: more options of the JVM if any, a main class, and its arguments.
    pub fn command(self, words: &[&str]) -> Command {
        let mut command = process::command("java");
        command.args(self.options()).args(words);
        command
    }

    /// Starts [`Java::command`] as a server that messages call `name`.
    pub fn spawn(self, name: &str, words: &[&str]) -> Process {
        let mut arguments = self.options();
        arguments.extend(words.iter().map(ToString::to_string));
        let mut process = Process::new(name, "java", &arguments);
        process.spawn();
        process
    }

    fn options(self) -> Vec<String> {
        let folder = self.folder();
        let mut options = vec![format!("@{}", repository("tests/setup/java.options").display())];
        let archive = folder.join("classes.jsa");
        if archive.exists() {
            options.push(format!("-XX:SharedArchiveFile={}", archive.display()));
        }
        // The archive is only used if the class path begins with the jars from which it was made.
        options.extend(["-cp".to_owned(), format!("{0}/lib/*:{0}/classes", folder.display())]);
        options
    }
}

/// The program `java` for a peer. `java-17.sh` says why some do not run on the present Java.
pub fn java_for(peer: &str) -> PathBuf {
    let is_old = matches!(peer, "kafka-2.8" | "kafka-3.3" | "kafka-3.9" | "apicurio");
    if is_old { peers().join("java-17/jdk/bin/java") } else { "java".into() }
}

impl Broker {
    /// Starts Apache Kafka for a test, with more arguments and with data of its own, and waits until it
    /// serves.
    pub fn start_kafka(arguments: &[&str]) -> Self {
        let data = directory();
        Self::kafka(data.path(), &[&["--quick-start"], arguments].concat()).owning(data).started()
    }
}
