//! Decides what a container of the image `kafka` runs. This module does no I/O.

use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::{Settings, protocol_of_listener};
use ketcd_operations::{Error, ErrorKind, Outcome};

use super::adoption::State;
use super::quorum::{Address, Quorum, Voter};

const OWN_ETCD: &str = "give the brokers an etcd in KETCD_ETCD_ENDPOINTS, as deploy/compose.yaml does";
const ALLOW_OPEN_ETCD: &str = "on a network that you trust, set KETCD_ETCD_INSECURE=true in all containers";
const OPEN_ETCD: &str = "the settings ask for authentication, ACLs or a secure controller listener, but the \
    etcd that replaces the controllers has no TLS";
const STAY_ALONE: &str = "if this broker is meant to be alone, set KETCD_ETCD_ENDPOINTS=embedded";
const VOTERS: &str = "controller.quorum.voters";

#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// A broker with the etcd that its settings name.
    AsConfigured,
    /// A broker with the embedded etcd. It has a warning if its volume keeps it out of a larger cluster.
    Single { warning: Option<Problem> },
    /// A member of the voters' etcd, a broker that uses that etcd, or both.
    Cluster { quorum: Quorum, member: Option<MemberPlan>, has_broker: bool },
}

#[derive(Debug, PartialEq, Eq)]
pub struct MemberPlan {
    pub advertised: Address,
    pub listener: Address,
}

/// Why a broker would be a cluster of its own, although its settings describe several nodes.
pub struct Separation {
    cause: String,
    /// How the brokers become one cluster.
    repair: String,
}

impl Separation {
    /// The error with which the broker refuses to start on a new volume.
    pub fn refusal(&self) -> Error {
        refusal(&format!("this broker would be a cluster of its own: {}", self.cause))
            .help(format!("for one cluster, {}", self.repair))
            .help("a broker that has already run alone needs a new volume to join the others")
            .help(STAY_ALONE)
    }

    fn warning(&self) -> Problem {
        Message {
            fact: &format!("this broker is a cluster of its own: {}", self.cause),
            consequence: "it shares no topics with the other brokers",
            repair: &format!("for one cluster, {}; {STAY_ALONE}", self.repair),
        }
        .of(ProblemKind::SeparateCluster, 1)
    }
}

impl Plan {
    pub const fn has_broker(&self) -> bool {
        !matches!(self, Self::Cluster { has_broker: false, .. })
    }

    /// The value for `etcd.endpoints`.
    pub fn endpoints(&self) -> Option<String> {
        match self {
            Self::AsConfigured => None,
            Self::Single { .. } => Some("embedded".to_owned()),
            Self::Cluster { quorum, .. } => Some(quorum.endpoints()),
        }
    }
}

#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Container {
    pub settings: Settings,
    pub volume: State,
    pub host_name: String,
    /// Bitnami's list of `ID@HOST:PORT:DIRECTORY`.
    pub initial_controllers: String,
    pub has_endpoints_variable: bool,
    pub has_embedded_store: bool,
    pub has_data_of_kafka: bool,
    pub clients_authenticate: bool,
    pub uses_zookeeper: bool,
}

impl Container {
    pub fn plan(&self) -> Outcome<Plan> {
        if self.volume.needs_adoption() {
            self.check_adoption()?;
        }
        if self.names_its_etcd() {
            return Ok(Plan::AsConfigured);
        }

        match self.separation() {
            // The records on such a volume can be read only with the metadata beside them.
            Some(separation) if self.has_embedded_store => {
                return Ok(Plan::Single { warning: Some(separation.warning()) });
            }
            Some(separation) => return Err(separation.refusal()),
            None => {}
        }

        let voters = self.voters();
        if voters.is_empty() || (voters.len() == 1 && self.has_both_roles()) {
            return Ok(Plan::Single { warning: None });
        }
        if self.needs_closed_etcd() {
            return Err(refusal(OPEN_ETCD)
                .help(ALLOW_OPEN_ETCD)
                .help("or give the brokers an etcd with TLS in KETCD_ETCD_ENDPOINTS"));
        }

        let quorum = quorum_of(&voters, &self.settings)?;
        let member = self.is_controller().then(|| self.member(&quorum)).transpose()?;
        Ok(Plan::Cluster { quorum, member, has_broker: self.is_broker() })
    }

    /// Finds the signs of other nodes that a broker without an etcd of its own choice would not join.
    pub fn separation(&self) -> Option<Separation> {
        match &*self.voters() {
            [] => self.separation_without_voters(),
            [only] if self.has_both_roles() => self.separation_from_voter(only),
            _ if self.has_embedded_store => Some(Separation {
                cause: "its volume has the metadata of a single broker".to_owned(),
                repair: "copy the records that you need, and start with new volumes".to_owned(),
            }),
            [_] if self.is_broker() && self.needs_closed_etcd() => Some(Separation {
                cause: OPEN_ETCD.to_owned(),
                repair: format!("{OWN_ETCD}; or, {ALLOW_OPEN_ETCD}"),
            }),
            _ => None,
        }
    }

    /// Whether a listener has the default of the admin port, which a file for Kafka knows nothing of.
    pub fn takes_admin_port(&self) -> bool {
        let admin = self.settings.text("admin.listen").and_then(|text| Address::parse(&text).ok());
        !self.settings.is_set_by_user("admin.listen")
            && admin.is_some_and(|admin| self.addresses().any(|own| own.port == admin.port))
    }

    /// Whether the user's `etcd.endpoints` applies. Only the variable can lead a broker away from the
    /// embedded etcd on its volume.
    fn names_its_etcd(&self) -> bool {
        let fits_volume = !self.has_embedded_store || self.settings.list("etcd.endpoints") == ["embedded"];
        self.has_endpoints_variable || (self.settings.is_set_by_user("etcd.endpoints") && fits_volume)
    }

    /// The image adopts only a broker that is a whole cluster, into its embedded etcd.
    fn check_adoption(&self) -> Outcome {
        if self.settings.list("etcd.endpoints").iter().any(|endpoint| endpoint != "embedded") {
            return Err(refusal(
                "KETCD_ADOPT writes to the embedded etcd, but etcd.endpoints names another one",
            )
            .help("start without etcd.endpoints; `ketcd meta copy` can move the metadata afterwards"));
        }

        let voters = self.voters().len();
        if voters > 1 || !self.is_broker() || (voters == 1 && !self.is_controller()) {
            return Err(refusal(
                "KETCD_ADOPT adopts a single broker, but these settings describe several nodes",
            )
            .help("adopt all brokers together, as docs/migration.md says"));
        }
        Ok(())
    }

    /// The settings for ZooKeeper do not list the other brokers, so there are only signs of them. An adoption
    /// reads ZooKeeper, and refuses if other brokers have replicas.
    fn separation_without_voters(&self) -> Option<Separation> {
        if !self.uses_zookeeper || self.volume.uses_folders() {
            return None;
        }

        let wants_replicas = |key: &&str| self.settings.is_set_by_user(key) && self.settings.integer(key) > 1;
        let factors = ["default.replication.factor", "offsets.topic.replication.factor"];
        let sign = match factors.into_iter().find(wants_replicas) {
            Some(key) => format!("{key}={}", self.settings.integer(key)),
            None => format!("the id {}", self.id().filter(|id| *id > 1)?),
        };
        Some(Separation {
            cause: format!("{sign} suggests other brokers, but ketcd does not use ZooKeeper to find them"),
            repair: format!(
                "name all brokers as ID@HOST:9093 in KAFKA_CONTROLLER_QUORUM_VOTERS, or {OWN_ETCD}"
            ),
        })
    }

    fn separation_from_voter(&self, voter: &str) -> Option<Separation> {
        let names_another =
            Voter::parse(voter).is_ok_and(|voter| !self.is(&voter) && !voter.address.is_local());
        (names_another && self.id() > Some(1)).then(|| Separation {
            cause: format!("it does not join the voter {voter}"),
            repair: format!("name all controllers in {VOTERS}"),
        })
    }

    /// Any client that reaches an open etcd can create users and ACLs (rule X15).
    fn needs_closed_etcd(&self) -> bool {
        self.is_secured() && !self.settings.boolean("etcd.insecure")
    }

    fn member(&self, quorum: &Quorum) -> Outcome<MemberPlan> {
        if self.has_data_of_kafka {
            return Err(refusal("the volume has data of Apache Kafka, which is left as it is")
                .help("start with new volumes, or move the data as docs/migration.md says"));
        }

        let own: Vec<&Voter> = quorum.voters.iter().filter(|voter| self.is(voter)).collect();
        let [own] = *own else {
            return Err(refusal("this node has the role controller, but is not exactly one of the voters")
                .help(format!("name each controller as NODE_ID@HOST:PORT in {VOTERS}")));
        };
        let listener =
            self.controller_listener().unwrap_or(Address { host: String::new(), port: own.address.port });

        let peer_port = listener.for_peers().port;
        if self.addresses().any(|address| address.port == peer_port) {
            return Err(refusal(&format!(
                "etcd needs port {peer_port} beside the controller's port {}, but a listener has it",
                listener.port
            ))
            .help("give one of them another port"));
        }
        Ok(MemberPlan { advertised: own.address.clone(), listener })
    }

    fn is(&self, voter: &Voter) -> bool {
        if voter.id.is_some() {
            return voter.id == self.id();
        }

        let Address { host, port } = &voter.address;
        let has_host =
            host.eq_ignore_ascii_case(&self.host_name) || self.addresses().any(|own| own.host == *host);
        has_host && self.controller_listener().is_none_or(|listener| listener.port == *port)
    }

    fn voters(&self) -> Vec<String> {
        let initial = self
            .initial_controllers
            .split(',')
            .filter_map(|entry| Some(entry.trim().rsplit_once(':')?.0.to_owned()));
        let lists = [
            self.settings.list(VOTERS),
            initial.collect(),
            self.settings.list("controller.quorum.bootstrap.servers"),
        ];
        lists.into_iter().find(|list| !list.is_empty()).unwrap_or_default()
    }

    fn id(&self) -> Option<i64> {
        ["node.id", "broker.id"]
            .into_iter()
            .find(|key| self.settings.is_set_by_user(key))
            .map(|key| self.settings.integer(key))
    }

    fn is_broker(&self) -> bool {
        self.has_role("broker")
    }

    fn is_controller(&self) -> bool {
        self.has_role("controller")
    }

    fn has_both_roles(&self) -> bool {
        self.is_broker() && self.is_controller()
    }

    /// The default file of Kafka's image has both roles.
    fn has_role(&self, role: &str) -> bool {
        let roles = self.settings.list("process.roles");
        roles.is_empty() || roles.iter().any(|own| own.eq_ignore_ascii_case(role))
    }

    fn is_secured(&self) -> bool {
        let is_secure = protocol_of_listener(&self.settings, &self.controller_listener_name())
            .is_some_and(|protocol| protocol.has_tls() || protocol.has_sasl());
        is_secure || self.clients_authenticate || self.settings.text("authorizer.class.name").is_some()
    }

    fn controller_listener_name(&self) -> String {
        self.settings.list("controller.listener.names").into_iter().next().unwrap_or_default()
    }

    fn controller_listener(&self) -> Option<Address> {
        let wanted = self.controller_listener_name();
        let listeners = self.settings.list("listeners");
        let address = listeners.iter().find_map(|listener| {
            let (name, address) = listener.split_once("://")?;
            name.trim().eq_ignore_ascii_case(&wanted).then_some(address)
        })?;
        Address::parse(address).ok()
    }

    fn addresses(&self) -> impl Iterator<Item = Address> {
        let listeners =
            ["listeners", "advertised.listeners"].into_iter().flat_map(|key| self.settings.list(key));
        listeners.filter_map(|listener| Address::parse(&listener).ok())
    }
}

fn quorum_of(entries: &[String], settings: &Settings) -> Outcome<Quorum> {
    let parse = |entry: &String| {
        Voter::parse(entry).map_err(|why| {
            refusal(&format!("{entry:?} is not a voter: {why}")).help("write NODE_ID@HOST:PORT")
        })
    };
    let voters = entries.iter().map(parse).collect::<Outcome<Vec<_>>>()?;

    if let Some(local) = voters.iter().find(|voter| voter.address.is_local())
        && voters.iter().any(|voter| !voter.address.is_local())
    {
        return Err(refusal(&format!("other containers cannot reach the voter at {}", local.address))
            .help(format!("give all containers the same {VOTERS}, with the names of their services")));
    }
    Ok(Quorum {
        voters,
        user: settings.text("etcd.user"),
        password: settings.text("etcd.password").map(Into::into),
    })
}

fn refusal(cause: &str) -> Error {
    Error::new(ErrorKind::InvalidConfig, cause)
}
