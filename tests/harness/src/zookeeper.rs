//! A real ZooKeeper, and nodes of Apache Kafka whose `server.properties` a test can read and change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use zookeeper_client::{Acls, Client, CreateMode, Error};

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

        let server = ["org.apache.zookeeper.server.ZooKeeperServerMain", &file.to_string_lossy()];
        let mut process = zookeeper.java(version, &server);
        process.spawn();
        process.wait_for_line(0, "Using checkIntervalMs");
        zookeeper.process = Some(process);
        zookeeper
    }

    /// Ends the server for good. Its files stay.
    pub fn kill(&mut self) {
        self.process = None;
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

    /// The lines with which a node of Kafka finds this ZooKeeper.
    pub fn client_settings(&self) -> String {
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

    /// A class of this version of Kafka with its arguments, which can log in here. It is not started yet.
    pub fn java(&self, version: &str, words: &[&str]) -> Process {
        let login = format!("-Djava.security.auth.login.config={}", self.file("jaas.conf").display());
        java(&format!("kafka-{version}"), &[&login], words)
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
            process: self.java(self.version, &["kafka.Kafka", &properties.to_string_lossy()]),
            address,
            properties,
            log_dir: log_dir.to_owned(),
            _ports: ports,
        }
    }

    /// The versions and times of all znodes.
    pub fn state(&self) -> BTreeMap<String, String> {
        block_on(async {
            let client = self.superuser().await;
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

    /// The data of the znode at `path` below the chroot, if it exists.
    pub fn get(&self, path: &str) -> Option<Vec<u8>> {
        block_on(async {
            match self.superuser().await.get_data(&format!("/kafka{path}")).await {
                Err(Error::NoNode) => None,
                found => Some(found.unwrap().0),
            }
        })
    }

    /// Creates or changes the znode at `path` below the chroot. `None` deletes it.
    pub fn set(&self, path: &str, data: Option<&[u8]>) {
        let path = format!("/kafka{path}");
        block_on(async {
            let client = self.superuser().await;
            let Some(data) = data else { return client.delete(&path, None).await.unwrap() };

            if client.check_stat(&path).await.unwrap().is_some() {
                client.set_data(&path, data, None).await.unwrap();
            } else {
                let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
                client.create(&path, data, &options).await.unwrap();
            }
        });
    }

    async fn superuser(&self) -> Client {
        let client =
            Client::connector().with_session_timeout(TIMEOUT).connect(&self.address()).await.unwrap();
        client.auth("digest", b"super:secret").await.unwrap();
        client
    }
}

/// A JVM with the jars of the folder `peer` and with more `options`. `words` are a class and its arguments.
fn java(peer: &str, options: &[&str], words: &[&str]) -> Process {
    let quick_start = format!("@{}", repository("tests/setup/java.options").display());
    let class_path = format!("--class-path={}/{peer}/lib/*", peers().display());
    let common = [&quick_start, &class_path, "-Dlog4j2.level=INFO", "-Dzookeeper.jmx.log4j.disable=true"];
    Process::new(words[0], crate::java_for(peer), &[&common, options, words].concat())
}

pub struct KafkaBroker {
    pub process: Process,
    pub address: String,
    /// Its `server.properties`.
    pub properties: PathBuf,
    /// The value of its `log.dirs`, which may name several directories with commas.
    pub log_dir: PathBuf,
    _ports: Ports,
}

impl KafkaBroker {
    /// A broker of the newest Kafka, with more `settings` that must give it its roles and its quorum. It has
    /// a listener `CONTROLLER` if `controller` has an address. It is formatted, and not started yet.
    pub fn of_kraft(id: i32, controller: Option<&str>, log_dir: &Path, file: &Path, settings: &str) -> Self {
        let ports = Ports::reserve();
        let address = ports.address();
        let controller = controller.map(|address| format!(",CONTROLLER://{address}")).unwrap_or_default();
        let text = format!(
            "node.id={id}\nlisteners=PLAINTEXT://{address}{controller}\nlog.dirs={}\n\
             log.cleaner.dedupe.buffer.size=4194304\noffsets.topic.num.partitions=3\n\
             group.initial.rebalance.delay.ms=0\n{settings}\n",
            log_dir.display(),
        );
        std::fs::write(file, text).unwrap();

        let path = file.to_string_lossy();
        let format = ["kafka.tools.StorageTool", "format", "-t", "5L6g3nShT-eMCtK--X86sw", "-c", &path];
        run_to_success(java("kafka", &[], &format));
        Self {
            process: java("kafka", &[], &["kafka.Kafka", &path]),
            address,
            properties: file.to_owned(),
            log_dir: log_dir.to_owned(),
            _ports: ports,
        }
    }

    /// Starts it, and waits until it serves.
    pub fn start(&mut self) {
        // With KRaft, parts of the broker print "] started" before it serves.
        let has_roles = std::fs::read_to_string(&self.properties).unwrap().contains("process.roles");
        let from = self.process.line_count();
        self.process.spawn();
        self.process.wait_for_line(from, if has_roles { "Kafka Server started" } else { "] started" });
    }
}

/// Runs one of Kafka's tools, which must succeed.
pub fn run_to_success(mut tool: Process) {
    tool.spawn();
    assert!(tool.wait().success(), "{}", tool.output());
}
