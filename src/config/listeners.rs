//! Parses and checks `listeners` and `advertised.listeners`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};

use ketcd_security::sasl::listener::SecurityProtocol;

use super::merge::Settings;
use super::problem::Problem;
use super::registry::{AdvertisedListener, ListenerConfig};
use super::security;
use super::sources::origin::Origin;

pub const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// One `NAME://host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    name: String,
    host: String,
    port: u16,
    text: String,
}

/// The listeners of a broker.
#[derive(Debug, Default)]
pub struct Listeners {
    /// Those to open.
    pub bound: Vec<ListenerConfig>,
    /// The addresses for clients.
    pub advertised: Vec<AdvertisedListener>,
    /// The listener that other brokers use, if it is configured or needed, and its protocol.
    pub inter_broker: Option<(String, SecurityProtocol)>,
}

/// The listeners for clients and brokers, also of settings with which no broker would start here. A port that
/// is not known is 0.
pub(super) fn bound(settings: &Settings) -> Vec<ListenerConfig> {
    let is_derived = settings.is_set_by_user("advertised.listeners") && !settings.is_set_by_user("listeners");
    let controllers = settings.list("controller.listener.names");
    let listener = |text: &String| {
        let (name, address) = text.split_once("://")?;
        if controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name)) {
            return None;
        }

        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        let protocol = protocol_of_listener(settings, name).unwrap_or(SecurityProtocol::Plaintext);
        Some(ListenerConfig {
            name: name.to_ascii_uppercase(),
            host: if is_derived { "" } else { host.trim_matches(['[', ']']) }.to_owned(),
            port: port.parse().unwrap_or_default(),
            security: security::of_listener(settings, name, protocol, &mut Vec::new()),
        })
    };
    settings
        .list(if is_derived { "advertised.listeners" } else { "listeners" })
        .iter()
        .filter_map(listener)
        .collect()
}

/// Builds the listeners. Errors are added to `problems`.
pub fn build(settings: &Settings, host_name: &str, problems: &mut Vec<Problem>) -> Listeners {
    let controllers: BTreeSet<String> =
        settings.list("controller.listener.names").iter().map(|name| name.to_ascii_uppercase()).collect();
    let before = problems.len();
    // Since version 4 Kafka's own files advertise the listener of controllers too.
    let advertised = endpoints(settings, "advertised.listeners", &controllers, problems);
    let advertised = advertised.filter(|endpoints| !endpoints.is_empty());
    let derived = advertised.is_some() && !settings.is_set_by_user("listeners");
    let bound = if derived {
        // As in the images of Apache Kafka: clients must reach the advertised ports, whatever the address.
        let open = |endpoint: Endpoint| Endpoint { host: String::new(), ..endpoint };
        advertised.clone().unwrap_or_default().into_iter().map(open).collect()
    } else {
        endpoints(settings, "listeners", &controllers, problems).unwrap_or_default()
    };
    let origin = settings.origin(if derived { "advertised.listeners" } else { "listeners" });
    if problems.len() > before {
        return Listeners::default();
    }
    if bound.is_empty() {
        problems.push(
            Problem::error("listeners names no listener for clients")
                .at(&origin)
                .detail(
                    "listeners named in controller.listener.names are not opened: ketcd keeps its metadata \
                     in etcd",
                )
                .help("add one, e.g. listeners=PLAINTEXT://:9092"),
        );
    }
    duplicates(&bound, &origin, problems);
    let protocols = protocols(settings, &bound, &controllers, problems);
    let advertised = match advertised {
        Some(mut endpoints) => {
            // As in Kafka.
            for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.host.is_empty()) {
                host_name.clone_into(&mut endpoint.host);
            }
            check_advertised(&endpoints, &bound, &settings.origin("advertised.listeners"), problems);
            endpoints
        }
        None => derive_advertised(&bound, host_name, &origin, problems),
    };
    let inter_broker = inter_broker(settings, &advertised, &protocols, problems);
    let mut listeners = Vec::new();
    for Endpoint { name, host, port, .. } in bound {
        let Some(protocol) = protocols.get(&name) else { continue };
        let security = security::of_listener(settings, &name, *protocol, problems);
        listeners.push(ListenerConfig { name, host, port, security });
    }
    let advertised = advertised.into_iter().map(|Endpoint { name, host, port, .. }| AdvertisedListener {
        name,
        host,
        port,
    });
    Listeners { bound: listeners, advertised: advertised.collect(), inter_broker }
}

/// Returns the endpoints in `key`, except for the listeners named in `controllers`. Returns `None` if the key
/// has no value.
fn endpoints(
    settings: &Settings,
    key: &str,
    controllers: &BTreeSet<String>,
    problems: &mut Vec<Problem>,
) -> Option<Vec<Endpoint>> {
    let setting = settings.get(key)?;
    let mut endpoints = Vec::new();
    let is_for_clients = |text: &String| {
        text.split_once("://").is_none_or(|(name, _)| !controllers.contains(&name.to_ascii_uppercase()))
    };
    for text in settings.list(key).into_iter().filter(is_for_clients) {
        match parse(&text) {
            Ok(endpoint) => endpoints.push(endpoint),
            Err(reason) => problems.push(
                Problem::error(format!("{key} = {text:?} is not a listener: {reason}"))
                    .about(key)
                    .at(&setting.origin)
                    .help(format!("write NAME://host:port, e.g. {key}=PLAINTEXT://kafka-0.example:9092"))
                    .help("write an IPv6 address in brackets: PLAINTEXT://[::1]:9092"),
            ),
        }
    }
    Some(endpoints)
}

fn parse(text: &str) -> Result<Endpoint, String> {
    let (name, address) = text.split_once("://").ok_or("it has no ://")?;
    if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'))
    {
        return Err(format!("{name:?} cannot name a listener"));
    }
    let (host, port) = parse_address(address)?;
    Ok(Endpoint { name: name.to_ascii_uppercase(), host: host.to_owned(), port, text: text.to_owned() })
}

/// Splits `host:port`.
pub fn parse_address(text: &str) -> Result<(&str, u16), String> {
    let (host, port) = text.rsplit_once(':').ok_or("it has no port")?;
    let host = parse_host(host)?;
    let port = port.parse().map_err(|_| format!("{port:?} is not a port from 0 to 65535"))?;
    Ok((host, port))
}

/// Returns a host without the brackets of an IPv6 address. Accepts names as they occur in DNS and among
/// containers, which may have underscores, and nothing or `*` for all addresses.
fn parse_host(text: &str) -> Result<&str, String> {
    let is_address = |host: &str| host.split('%').next().is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());
    let bracketed = text.strip_prefix('[').map(|rest| rest.strip_suffix(']').ok_or("a [ has no ]"));
    let host = match bracketed {
        Some(host) => host?,
        None if is_address(text) => return Err("an IPv6 address needs brackets".to_owned()),
        None => text,
    };
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    let is_name = host.strip_suffix('.').unwrap_or(host).split('.').all(is_label);
    if is_wrong_ipv4(host) {
        Err(format!("{host:?} is not an IPv4 address"))
    } else if is_name || matches!(host, "" | "*") || is_address(host) {
        Ok(host)
    } else if host.contains("${") {
        Err(format!("{host:?} is not a host name: an environment variable is written ${{env:NAME}}"))
    } else {
        Err(format!("{host:?} is not a host name"))
    }
}

/// Whether a host consists of four numbers, but not all are from 0 to 255.
fn is_wrong_ipv4(host: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let parts = || host.split('.');
    parts().count() == 4 && parts().all(is_number) && parts().any(|part| part.parse::<u8>().is_err())
}

/// Whether a host means "every address of this machine". Clients cannot connect to that.
fn is_wildcard(host: &str) -> bool {
    matches!(host, "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0" | "*")
}

fn duplicates(bound: &[Endpoint], origin: &Origin, problems: &mut Vec<Problem>) {
    let every = |endpoint: &Endpoint| endpoint.host.is_empty() || is_wildcard(&endpoint.host);
    for (number, one) in bound.iter().enumerate() {
        for other in bound.iter().skip(number + 1) {
            let mut twice = |what: String, help: &str| {
                let headline = format!("listeners {what} twice: {} and {}", one.text, other.text);
                problems.push(Problem::error(headline).at(origin).help(help));
            };
            if one.name == other.name {
                let help = "give each listener a name of its own, and its protocol in \
                     listener.security.protocol.map";
                twice(format!("names {}", one.name), help);
            }
            let shares_address = one.host == other.host || every(one) || every(other);
            if one.port != 0 && one.port == other.port && shares_address {
                twice(format!("has port {}", one.port), "give each listener a port of its own");
            }
        }
    }
}

/// The protocol of each listener in `bound`.
fn protocols(
    settings: &Settings,
    bound: &[Endpoint],
    controllers: &BTreeSet<String>,
    problems: &mut Vec<Problem>,
) -> BTreeMap<String, SecurityProtocol> {
    let mut map: BTreeMap<String, SecurityProtocol> = BTreeMap::new();
    for entry in entries_of_protocol_map(settings) {
        if let Some((name, protocol)) = parse_protocol_entry(&entry) {
            map.insert(name, protocol);
        } else {
            let known = SecurityProtocol::ALL.map(SecurityProtocol::name).join(", ");
            let problem = settings.error(PROTOCOL_MAP, &format!("has {entry:?}, which is not NAME:PROTOCOL"));
            problems.push(problem.help(format!("protocols are {known}")));
        }
    }
    for Endpoint { name, text: listener, .. } in bound.iter().filter(|one| !map.contains_key(&one.name)) {
        problems.push(
            Problem::error(format!("listener {listener} has no security protocol"))
                .at(&settings.origin("listeners"))
                .detail(format!("listener.security.protocol.map has no entry for {name}"))
                .help(format!("listener.security.protocol.map={}", mapped(bound, controllers, &map))),
        );
    }
    map
}

/// The protocol that `listener.security.protocol.map` gives a listener, or else the one that it is named
/// after.
pub fn protocol_of_listener(settings: &Settings, name: &str) -> Option<SecurityProtocol> {
    let name = name.trim().to_ascii_uppercase();
    let entries = entries_of_protocol_map(settings);
    let mut map: BTreeMap<_, _> = entries.iter().filter_map(|entry| parse_protocol_entry(entry)).collect();
    map.remove(&name).or_else(|| SecurityProtocol::named(&name))
}

fn entries_of_protocol_map(settings: &Settings) -> Vec<String> {
    let text = settings.text(PROTOCOL_MAP).unwrap_or_default();
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
}

fn parse_protocol_entry(entry: &str) -> Option<(String, SecurityProtocol)> {
    let (name, protocol) = entry.split_once(':')?;
    let protocol = SecurityProtocol::named(&protocol.trim().to_ascii_uppercase())?;
    Some((name.trim().to_ascii_uppercase(), protocol))
}

/// Returns a security protocol map with an entry for each listener. A listener gets its protocol from
/// `known`, or PLAINTEXT if it is not in `known`.
fn mapped(
    bound: &[Endpoint],
    controllers: &BTreeSet<String>,
    known: &BTreeMap<String, SecurityProtocol>,
) -> String {
    let names = bound.iter().map(|endpoint| &endpoint.name).chain(controllers);
    let protocol = |name| known.get(name).map_or("PLAINTEXT", |protocol| protocol.name());
    names.map(|name| format!("{name}:{}", protocol(name))).collect::<Vec<_>>().join(",")
}

fn check_advertised(
    advertised: &[Endpoint],
    bound: &[Endpoint],
    origin: &Origin,
    problems: &mut Vec<Problem>,
) {
    let mut seen = BTreeSet::new();
    for endpoint in advertised {
        let Endpoint { name, host, text, .. } = endpoint;
        if !seen.insert(name) {
            problems.push(
                Problem::error(format!("advertised.listeners names {name} twice"))
                    .about("advertised.listeners")
                    .at(origin)
                    .help("one address per listener: give a second listener a name of its own"),
            );
        }
        if is_wildcard(host) {
            problems.push(cannot_advertise("advertised.listeners", text, host, origin));
        }
        if !bound.iter().any(|listener| listener.name == *name) {
            let names: Vec<&str> = bound.iter().map(|listener| listener.name.as_str()).collect();
            problems.push(
                Problem::error(format!("advertised.listeners = {text:?} names no listener"))
                    .about("advertised.listeners")
                    .at(origin)
                    .detail(format!("listeners has {}", names.join(", ")))
                    .help(format!("add {name} to listeners, e.g. {name}://:{}", endpoint.port)),
            );
        }
    }
}

fn cannot_advertise(key: &str, text: &str, host: &str, origin: &Origin) -> Problem {
    Problem::error(format!("{key} = {text:?} cannot be advertised"))
        .about(key)
        .at(origin)
        .detail(format!("clients would try to connect to {host}"))
        .help("set the name clients use, e.g. advertised.listeners=PLAINTEXT://kafka-0.example:9092")
        .help("on Kubernetes: KETCD_ADVERTISED_LISTENERS='PLAINTEXT://{pod}.{service}:9092'")
}

fn derive_advertised(
    bound: &[Endpoint],
    host_name: &str,
    origin: &Origin,
    problems: &mut Vec<Problem>,
) -> Vec<Endpoint> {
    let mut advertised = Vec::new();
    for endpoint in bound {
        if is_wildcard(&endpoint.host) {
            problems.push(cannot_advertise("listeners", &endpoint.text, &endpoint.host, origin));
        }
        let host = if endpoint.host.is_empty() { host_name.to_owned() } else { endpoint.host.clone() };
        advertised.push(Endpoint { host, ..endpoint.clone() });
    }
    advertised
}

/// The listener that brokers use among each other: `inter.broker.listener.name`, or the first one with the
/// protocol `security.inter.broker.protocol`. `None` if neither is set and there is a listener called
/// PLAINTEXT.
fn inter_broker(
    settings: &Settings,
    advertised: &[Endpoint],
    protocols: &BTreeMap<String, SecurityProtocol>,
    problems: &mut Vec<Problem>,
) -> Option<(String, SecurityProtocol)> {
    let by_protocol = "security.inter.broker.protocol";
    let by_name = "inter.broker.listener.name";
    let protocol_of = |name: &str| protocols.get(name).copied().unwrap_or(SecurityProtocol::Plaintext);
    let names: Vec<&str> = advertised.iter().map(|endpoint| endpoint.name.as_str()).collect();
    let help = format!("advertised are {}", names.join(", "));
    let Some(name) = settings.text(by_name) else {
        if !settings.is_set_by_user(by_protocol) {
            if names.contains(&"PLAINTEXT") {
                return None;
            }
            let first = advertised.first()?;
            return Some((first.name.clone(), protocol_of(&first.name)));
        }
        let protocol = SecurityProtocol::named(&settings.text(by_protocol)?.to_ascii_uppercase())?;
        let found = advertised.iter().find(|endpoint| protocol_of(&endpoint.name) == protocol);
        if found.is_none() {
            let what = format!("= {:?} is not the protocol of an advertised listener", protocol.name());
            problems.push(settings.error(by_protocol, &what).help(help));
        }
        return found.map(|endpoint| (endpoint.name.clone(), protocol));
    };
    if settings.is_set_by_user(by_protocol) {
        let problem = settings.error(by_protocol, &format!("and {by_name} are both set"));
        problems.push(problem.help(format!("remove {by_protocol}: the listener determines the protocol")));
    }
    let name = name.to_ascii_uppercase();
    if !names.contains(&name.as_str()) {
        let what = format!("= {name:?} is not an advertised listener");
        problems.push(settings.error(by_name, &what).help(help));
    }
    let protocol = protocol_of(&name);
    Some((name, protocol))
}

/// Reads the address of an HTTP port. `:PORT` means all addresses of the machine.
pub fn parse_socket_address(text: &str) -> Option<SocketAddr> {
    let address = text.replace("localhost:", "127.0.0.1:");
    let address = if address.starts_with(':') { format!("[::]{address}") } else { address };
    address.parse().ok()
}
