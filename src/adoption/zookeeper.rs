//! Reads the znodes of a Kafka cluster. Writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ketcd_base::net::{self, relay::Relay};
use ketcd_base::sys::files::read;
use ketcd_base::types::{BrokerId, random, task};
use ketcd_config::sources::environment;
use ketcd_config::{LoadOptions, Mode, parse_address};
use ketcd_migration::zookeeper::{self, Refusal, SUBTREES, Znodes, ZooKeeperCluster};
use ketcd_operations::prelude::*;
use ketcd_security::client::{ClientSecurity, ClientSettings};
use ketcd_security::sasl::jaas::JaasLocation;
use ketcd_security::tls::TlsSettings;
use zookeeper_client::{Client, Connector, Error as ClientError, SaslOptions};

use super::properties::read_properties;
use super::reporter::Reporter;
use super::source::Brokers;

const CONNECT: &str = "zookeeper.connect";
const DEFAULT_PORT: u16 = 2181;
/// Time limit for a session with one server to begin.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const SESSION_TIMEOUT_MS: u32 = 60_000;
/// The position of the session timeout in the first request: after the protocol version and a zxid.
const TIMEOUT_POSITION: usize = 12;
const REQUESTS_AT_ONCE: usize = 256;

type Properties = BTreeMap<String, String>;

/// Where the address of ZooKeeper and the login for it come from.
#[derive(Clone)]
pub struct ZooKeeperAccess {
    /// The value of `--zookeeper`.
    pub address: Option<String>,
    /// Files with Kafka's settings. A later file overrides an earlier one.
    files: Vec<PathBuf>,
    /// Kafka's settings from the variables of a container. They override the files.
    of_variables: Properties,
    /// The environment, which may name a JAAS file.
    variables: BTreeMap<String, String>,
    /// The kind of the error if ZooKeeper still lists a broker. A container tries again, while the command
    /// fails.
    kind_if_registered: ErrorKind,
}

impl ZooKeeperAccess {
    /// Uses the `address` and the `files` with Kafka's settings that the user has named.
    pub fn of_command(address: Option<String>, files: Vec<PathBuf>) -> Self {
        Self {
            address,
            files,
            of_variables: Properties::new(),
            variables: LoadOptions::from_process(Mode::Broker, Arc::new(read::text)).env,
            kind_if_registered: ErrorKind::Failed,
        }
    }

    /// Uses the settings of a container in which Kafka has run.
    pub fn of_container(options: &LoadOptions) -> Self {
        let entries = environment::read(&options.env, &options.read, &mut Vec::new());
        let entries = entries.into_iter().filter(|entry| is_for_zookeeper(&entry.name));
        Self {
            address: None,
            files: options.file.iter().cloned().collect(),
            of_variables: entries.map(|entry| (entry.name, entry.value)).collect(),
            variables: options.env.clone(),
            kind_if_registered: ErrorKind::Temporary,
        }
    }

    /// Whether there are settings that may have `zookeeper.connect`.
    pub fn has_settings(&self) -> bool {
        !self.files.is_empty() || self.of_variables.contains_key(CONNECT)
    }

    /// Reads the cluster. Returns `None` if nothing names the address of ZooKeeper.
    pub async fn read(
        &self,
        dead: &BTreeSet<BrokerId>,
        brokers: Brokers,
        reporter: &dyn Reporter,
    ) -> Outcome<Option<ZooKeeperCluster>> {
        let mut properties = Properties::new();
        for file in &self.files {
            properties.extend(read_properties(file, is_for_zookeeper, |errors| reporter.refuse(errors))?);
        }
        properties.extend(self.of_variables.clone());
        let Some(address) = self.address.as_ref().or(properties.get(CONNECT)) else { return Ok(None) };

        let znodes = copy_znodes(address, &properties, &self.variables).await?;
        let cluster = zookeeper::interpret(&znodes, dead).and_then(|cluster| match brokers {
            Brokers::Stopped => cluster.stopped(),
            Brokers::MayRun => Ok(cluster),
        });
        cluster.map(Some).map_err(|refusal| {
            let is_registered = matches!(refusal, Refusal::Registered(_));
            let kind = if is_registered { self.kind_if_registered } else { ErrorKind::Failed };
            Error::new(kind, refusal.to_string()).at(address).help(refusal.repair())
        })
    }
}

fn is_for_zookeeper(key: &str) -> bool {
    key.starts_with("zookeeper.") || key.starts_with("java.")
}

/// Tries the servers one after another.
async fn copy_znodes(
    address: &str,
    properties: &Properties,
    variables: &BTreeMap<String, String>,
) -> Outcome<Znodes> {
    let (hosts, chroot) = address.split_at(address.find('/').unwrap_or(address.len()));
    let security = security(properties)?;
    let connector = connector(properties, variables)?;

    let mut failed = Error::new(ErrorKind::Unreachable, "ZooKeeper cannot be read");
    for host in hosts.split(',').map(str::trim) {
        let has_port = host.contains(':') && !host.ends_with(']');
        let server = if has_port { host.to_owned() } else { format!("{host}:{DEFAULT_PORT}") };
        let copied = async {
            let connected =
                tokio::time::timeout(CONNECT_TIMEOUT, connect(&server, connector.clone(), &security)).await;
            let client = connected.map_err(|_| unreachable("it does not respond"))??;
            read_subtrees(&client, chroot.trim_end_matches('/')).await
        };
        match copied.await {
            Err(error) if error.kind == ErrorKind::Unreachable => {
                failed.details.push(format!("{server}: {error}"))
            }
            copied => return copied.map_err(|error| error.at(address)),
        }
    }
    Err(failed.help("ZooKeeper must run, and have a quorum").help(
        "if it requires TLS or a certificate, name the file with zookeeper.ssl.*: --zookeeper-config \
             server.properties",
    ))
}

fn security(properties: &Properties) -> Outcome<ClientSecurity> {
    let get = |name: &str| properties.get(&format!("zookeeper.{name}")).cloned();
    let is_enabled = get("ssl.client.enable").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let tls = is_enabled.then(|| TlsSettings {
        checks_name: get("ssl.endpoint.identification.algorithm").is_none_or(|name| !name.is_empty()),
        ..TlsSettings::of_settings(|name| get(name).filter(|value| !value.is_empty()))
    });
    ClientSecurity::load(ClientSettings { tls, credentials: None })
        .map_err(|error| Error::invalid(format!("zookeeper.ssl.*: {error}")))
}

/// Has the login of the JAAS file, if there is one.
fn connector(properties: &Properties, variables: &BTreeMap<String, String>) -> Outcome<Connector> {
    let connector = Client::connector().with_fail_eagerly();
    let Some(location) = JaasLocation::in_properties(properties).or_else(|| JaasLocation::find(variables))
    else {
        return Ok(connector);
    };

    let file = location.load(read::text).map_err(|error| Error::invalid(error.to_string()))?;
    let Some(entry) = file.of_zookeeper_client() else { return Ok(connector) };
    let Some((user, password)) = entry.get("username").zip(entry.get("password")) else {
        return Err(Error::invalid(
            "the section Client has no username and password: only DIGEST-MD5 is supported",
        )
        .at(location.path.display()));
    };
    Ok(connector.with_sasl(SaslOptions::digest_md5(user.to_owned(), password.to_owned())))
}

/// The library gets the connection through a relay, because only ketcd's TLS reads Java's key stores. The
/// relay's secret is the session timeout that the library asks for: the server lowers it to its own limit.
async fn connect(server: &str, connector: Connector, security: &ClientSecurity) -> Outcome<Client> {
    let (host, _) = parse_address(server).map_err(Error::invalid)?;
    let socket = net::connect(server, CONNECT_TIMEOUT).await.map_err(unreachable)?.socket;
    socket.set_nodelay(true)?;
    let remote = security.secure(socket, host).await.map_err(|error| unreachable(format!("TLS: {error}")))?;

    let timeout_ms = SESSION_TIMEOUT_MS + (random::uuid().as_fields().0 >> 2);
    let relay = Relay::bind().await?;
    let address = relay.address()?.to_string();
    // The library notices the end of its connection.
    task::spawn(async move { drop(relay.run(remote, &timeout_ms.to_be_bytes(), TIMEOUT_POSITION).await) });

    let connector = connector.with_session_timeout(Duration::from_millis(timeout_ms.into()));
    connector.connect(&address).await.map_err(|error| client_error("a session", &error))
}

async fn read_subtrees(client: &Client, chroot: &str) -> Outcome<Znodes> {
    // A follower may be behind its leader.
    client.sync("/").await.map_err(|error| client_error("a session", &error))?;

    let mut znodes = Znodes::default();
    for (root, levels) in SUBTREES {
        let mut paths = vec![root.to_owned()];
        for level in 0..=levels {
            let requests =
                paths.iter().map(|path| read_znode(client, format!("{chroot}{path}"), level < levels));
            let found: Vec<_> = stream::iter(requests).buffered(REQUESTS_AT_ONCE).try_collect().await?;
            for (path, znode) in std::mem::take(&mut paths).into_iter().zip(found) {
                let Some(Znode { data, children }) = znode else { continue };
                paths.extend(children.iter().map(|child| format!("{path}/{child}")));
                znodes.insert(path, data);
            }
            if paths.is_empty() {
                break;
            }
        }
    }
    Ok(znodes)
}

struct Znode {
    data: Vec<u8>,
    children: Vec<String>,
}

async fn read_znode(client: &Client, path: String, with_children: bool) -> Outcome<Option<Znode>> {
    let read = async {
        let (data, stat) = client.get_data(&path).await?;
        let children = if with_children && stat.num_children > 0 {
            client.list_children(&path).await?
        } else {
            Vec::new()
        };
        Ok(Znode { data, children })
    };
    match read.await {
        Err(ClientError::NoNode) => Ok(None),
        read => read.map(Some).map_err(|error| client_error(&path, &error)),
    }
}

fn client_error(what: &str, error: &ClientError) -> Error {
    // ZooKeeper's `SESSIONCLOSEDREQUIRESASLAUTH`.
    const SASL_IS_REQUIRED: i32 = -124;
    match error {
        ClientError::NoAuth
        | ClientError::AuthFailed
        | ClientError::UnexpectedErrorCode(SASL_IS_REQUIRED) => {
            Error::failure(format!("ZooKeeper refuses {what} without the right login: {error}")).help(
                "log in as Kafka does: KAFKA_OPTS=-Djava.security.auth.login.config=FILE, or with its \
                     certificate",
            )
        }
        ClientError::BadArguments(why) => Error::invalid(format!("{what}: {why}")),
        ClientError::NoHosts => unreachable("it has closed the connection"),
        _ => unreachable(error),
    }
}

fn unreachable(why: impl ToString) -> Error {
    Error::new(ErrorKind::Unreachable, why.to_string())
}
