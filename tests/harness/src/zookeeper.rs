//! A real ZooKeeper, and brokers of the versions of Apache Kafka that use one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use zookeeper_client::Client;

use crate::certificates::Authority;
use crate::{Ports, Process, TIMEOUT, block_on, directory, peers, repository};

const JAAS: &str = r#"
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_kafka="secret"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="kafka" password="secret"; };
"#;

/// One server. Brokers log in with DIGEST-MD5, and hide their secrets from others. Those of 3.9 use TLS too.
pub struct ZooKeeper {
    process: Option<Process>,
    version: &'static str,
    host: &'static str,
    ports: Ports,
    home: TempDir,
}

impl ZooKeeper {
    /// Starts the ZooKeeper that comes with this version of Kafka.
    pub fn start(version: &'static str, host: &'static str) -> Self {
        let mut zookeeper = Self { process: None, version, host, ports: Ports::reserve(), home: directory() };
        let address = rcgen::SanType::IpAddress(host.parse().unwrap());
        Authority::new(zookeeper.home.path(), "ca")
            .identity_with("identity", |it| it.subject_alt_names.push(address));
        std::fs::write(zookeeper.file("jaas.conf"), JAAS).unwrap();
        let file = zookeeper.file("zoo.cfg");
        std::fs::write(&file, zookeeper.server_settings()).unwrap();

        let mut process = zookeeper.java("org.apache.zookeeper.server.ZooKeeperServerMain", &file);
        process.spawn();
        process.wait_for_line(0, "Using checkIntervalMs");
        zookeeper.process = Some(process);
        zookeeper
    }

    /// One of `jaas.conf`, `ca.pem` and `identity.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn has_tls(&self) -> bool {
        self.version == "3.9"
    }

    fn server_settings(&self) -> String {
        let host = self.host;
        let home = self.home.path().display();
        let port = self.ports.first();
        let plain = format!(
            "dataDir={home}\nclientPort={port}\nclientPortAddress={host}\nadmin.enableServer=false\n\
             forceSync=no\nDigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=\n\
             authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n"
        );
        let tls = format!(
            "secureClientPort={}\nsecureClientPortAddress={host}\n\
             serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
             ssl.keyStore.location={home}/identity.pem\nssl.trustStore.location={home}/ca.pem\n\
             ssl.hostnameVerification=false\n",
            port + 1
        );
        if self.has_tls() { plain + &tls } else { plain }
    }

    /// The address without TLS, and without the chroot `/kafka`.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.ports.first())
    }

    fn client_settings(&self) -> String {
        if !self.has_tls() {
            return format!("zookeeper.connect={}/kafka", self.address());
        }

        let home = self.home.path().display();
        format!(
            "zookeeper.connect={}:{}/kafka\nzookeeper.ssl.client.enable=true\n\
             zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n\
             zookeeper.ssl.keystore.location={home}/identity.pem\n\
             zookeeper.ssl.truststore.location={home}/ca.pem",
            self.host,
            self.ports.first() + 1
        )
    }

    fn java(&self, class: &str, file: &Path) -> Process {
        let arguments = [
            format!("@{}", repository("tests/setup/java.options").display()),
            format!("--class-path={}/kafka-{}/lib/*", peers().display(), self.version),
            format!("-Djava.security.auth.login.config={}", self.file("jaas.conf").display()),
            "-Dlog4j2.level=INFO".to_owned(),
            "-Dzookeeper.jmx.log4j.disable=true".to_owned(),
            class.to_owned(),
            file.display().to_string(),
        ];
        Process::new(class, "java", &arguments)
    }

    /// A broker with one listener of this protocol, and with more `settings`. It is not started yet.
    pub fn broker(&self, id: i32, protocol: &str, log_dir: &Path, settings: &str) -> KafkaBroker {
        let ports = Ports::reserve();
        let address = format!("{}:{}", self.host, ports.first());
        let properties = self.file(&format!("server-{id}.properties"));
        let text = format!(
            "broker.id={id}\nlisteners={protocol}://{address}\ninter.broker.listener.name={protocol}\n\
             log.dirs={}\nlog.cleaner.dedupe.buffer.size=4194304\noffsets.topic.num.partitions=3\n\
             transaction.state.log.num.partitions=3\ngroup.initial.rebalance.delay.ms=0\n\
             controlled.shutdown.retry.backoff.ms=100\nzookeeper.set.acl=true\n\
             zookeeper.connection.timeout.ms=120000\nzookeeper.session.timeout.ms=60000\n{}\n{settings}\n",
            log_dir.display(),
            self.client_settings(),
        );
        std::fs::write(&properties, text).unwrap();
        KafkaBroker {
            process: self.java("kafka.Kafka", &properties),
            address,
            properties,
            log_dir: log_dir.to_owned(),
            _ports: ports,
        }
    }

    /// The versions and times of all znodes.
    pub fn state(&self) -> BTreeMap<String, String> {
        block_on(async {
            let client =
                Client::connector().with_session_timeout(TIMEOUT).connect(&self.address()).await.unwrap();
            client.auth("digest", b"super:secret").await.unwrap();
            let mut state = BTreeMap::new();
            let mut paths = vec!["/kafka".to_owned()];
            while let Some(path) = paths.pop() {
                let (children, stat) = client.get_children(&path).await.unwrap();
                paths.extend(children.iter().map(|child| format!("{path}/{child}")));
                state.insert(path, format!("{stat:?}"));
            }
            state
        })
    }
}

pub struct KafkaBroker {
    pub process: Process,
    pub address: String,
    /// Its `server.properties`.
    pub properties: PathBuf,
    pub log_dir: PathBuf,
    _ports: Ports,
}

impl KafkaBroker {
    /// Starts it, and waits until it serves.
    pub fn start(&mut self) {
        let from = self.process.line_count();
        self.process.spawn();
        self.process.wait_for_line(from, "] started");
    }
}
