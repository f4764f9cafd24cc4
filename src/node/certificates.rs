//! Watches the certificates of a running broker: reads changed files again, and reports those that expire or
//! do not work. The certificates of its connections to etcd are reported too.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::telemetry::metrics::{Scrape, on_scrape, report};
use ketcd_base::types::{Clock, Millis, task};
use ketcd_broker::context::BrokerContext;
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_config::BrokerConfig;
use ketcd_metadata::EtcdCertificates;
use ketcd_metadata::image::Endpoint;
use ketcd_security::tls::{Summary, TlsError, handshake};
use rustls::ClientConfig;
use tokio_util::sync::CancellationToken;

use super::security::Security;

/// Interval between two reads of the certificate files.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// A certificate with fewer days left is a warning. The alert `KetcdCertificateExpires` has the same number.
const DAYS_WARNED: f64 = 14.0;

const ADMIN_PORT: &str = "admin port";
const TO_BROKERS: &str = "connections to other brokers";
const TO_ETCD: &str = "connections to etcd";

/// A certificate that this broker needs.
struct InUse {
    /// What uses it, such as `listener SSL` or [`ADMIN_PORT`].
    user: String,
    certificate: Summary,
    /// The files that an operator replaces to renew it.
    files: &'static str,
}

/// Why a broker cannot connect to itself on the listener between brokers.
struct Unreachable {
    problem: Problem,
    /// The certificate is self-signed, so the trust stores of the other brokers may have it although this one
    /// does not.
    may_work_for_others: bool,
}

impl Security {
    /// What is wrong with the certificates although a broker starts with them.
    pub fn certificate_warnings(&self, keys: &BrokerConfig) -> Vec<String> {
        let in_use = self.certificates();
        let now_ms = Clock::system().now_ms();
        let listener = keys.replication.inter_broker_listener.as_deref();
        let advertised = keys.advertised_listeners.iter().find(|one| Some(one.name.as_str()) == listener);
        let unreachable = advertised.and_then(|one| self.connect_to_itself(&one.name, &one.host));
        let found = [invalid(&in_use, now_ms), expiring(&in_use, now_ms)].into_iter().flatten();
        let texts = found.chain(unreachable.map(|one| one.problem)).map(|problem| problem.text);
        texts.chain(self.trusted_without_signing()).collect()
    }

    /// Warns of each certificate in a PEM trust store that is no CA, because it may be meant as one.
    fn trusted_without_signing(&self) -> Vec<String> {
        let mut subjects: Vec<String> =
            self.listeners.values().flat_map(|tls| tls.trusted_without_signing()).collect();
        subjects.sort_unstable();
        subjects.dedup();
        let warning = |subject| {
            format!(
                "the trusted certificate {subject} is no CA. Its owner can connect, but certificates that it \
                 has signed are refused. If it is meant as a CA, issue it again with CA:TRUE and keyCertSign."
            )
        };
        subjects.into_iter().map(warning).collect()
    }

    fn certificates(&self) -> Vec<InUse> {
        let listeners =
            self.listeners.iter().map(|(name, tls)| (format!("listener {name}"), tls.certificate()));
        let admin = self.admin_tls.iter().map(|tls| (ADMIN_PORT.to_owned(), tls.certificate()));
        let client = self.to_brokers.tls().map(|tls| (TO_BROKERS.to_owned(), tls.certificate()));
        let all = listeners.chain(admin).chain(client);
        let files = "ssl.keystore.location";
        all.filter_map(|(user, certificate)| Some(InUse { user, certificate: certificate?, files })).collect()
    }

    /// Reads the files of each user of certificates again, whatever happens to the others. Returns the
    /// errors.
    ///
    /// While the broker can connect to itself at `own`, its endpoint for other brokers, it takes no files
    /// with which it could not.
    fn reload(&self, own: Option<&Endpoint>, now_ms: Millis) -> Vec<(String, TlsError)> {
        let client = self.to_brokers.tls();
        // The handshake is needed only when a file has changed.
        let working =
            LazyCell::new(|| own.filter(|own| self.connect_to_itself(&own.listener, &own.host).is_none()));
        let listeners = self.listeners.iter().map(|(name, tls)| {
            let reloaded = tls.reload_if(now_ms, |server| {
                let Some((own, client)) = working.filter(|own| own.listener == *name).zip(client) else {
                    return Ok(());
                };
                // Both sides usually have the same files, so a new CA works only if both are reloaded
                // together.
                let connects = |client: &ClientConfig| Ok(handshake::attempt(server, client, &own.host)?);
                client.reload_if(now_ms, connects).and_then(|_| connects(&client.config()))
            });
            (format!("listener {name}"), reloaded)
        });
        let admin = self.admin_tls.iter().map(|tls| (ADMIN_PORT.to_owned(), tls.reload(now_ms)));
        let client = client.into_iter().map(|tls| {
            let reloaded = tls.reload_if(now_ms, |client| {
                match working.and_then(|own| Some((own, self.listeners.get(&own.listener)?))) {
                    Some((own, server)) => Ok(handshake::attempt(&server.config(), client, &own.host)?),
                    None => Ok(()),
                }
            });
            (TO_BROKERS.to_owned(), reloaded)
        });
        let mut errors = Vec::new();
        for (user, reloaded) in listeners.chain(admin).chain(client) {
            match reloaded {
                Ok(true) => info!(used_by = user, "new certificates are in use"),
                Ok(false) => {}
                Err(error) => errors.push((user, error)),
            }
        }
        errors
    }

    fn connect_to_itself(&self, listener: &str, host: &str) -> Option<Unreachable> {
        let server = self.listeners.get(listener)?;
        let client = self.to_brokers.tls()?;
        let failure = handshake::attempt(&server.config(), &client.config(), host).err()?;
        let problem = Message {
            fact: &format!(
                "a TLS handshake of the broker with itself fails on listener {listener} at {host} ({failure})"
            ),
            consequence: "brokers with these settings cannot replicate",
            repair: failure.repair(),
        }
        .of(ProblemKind::InterBrokerTls, 1);
        let is_self_signed = server.certificate().is_some_and(|own| own.is_self_signed);
        Some(Unreachable { problem, may_work_for_others: is_self_signed && failure.is_untrusted() })
    }
}

/// Reports the state of the certificates immediately. The future reads the files again and repeats the
/// report, until `stop`.
pub fn follow(
    security: Arc<Security>,
    cx: Arc<BrokerContext>,
    stop: CancellationToken,
) -> impl Future<Output = ()> {
    let metrics = on_scrape({
        let security = Arc::clone(&security);
        let cx = Arc::clone(&cx);
        move |scrape| write_metrics(scrape, &all_in_use(&security, &cx), cx.clock.now_ms())
    });
    report_state(&security, &cx);
    async move {
        let _metrics = metrics;
        while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            let security = Arc::clone(&security);
            let cx = Arc::clone(&cx);
            let reloaded = task::spawn_blocking(move || {
                let errors = security.reload(own_endpoint(&cx).as_ref(), cx.clock.now_ms());
                cx.health.set(ProblemKind::CertificateNotReloaded, not_reloaded(errors));
                report_state(&security, &cx);
            });
            if reloaded.await.is_err() {
                return;
            }
        }
    }
}

/// The certificates of the broker itself, and the certificates of its connections to etcd.
fn all_in_use(security: &Security, cx: &BrokerContext) -> Vec<InUse> {
    let EtcdCertificates { members, client } = cx.metadata.etcd_certificates();
    let members = members.into_iter().map(|(endpoint, certificate)| InUse {
        user: format!("etcd at {endpoint}"),
        certificate,
        files: "the cert-file of etcd's member (or etcd.tls.ca, if the certificate is the CA)",
    });
    let client = client.map(|certificate| InUse {
        user: TO_ETCD.to_owned(),
        certificate,
        files: "etcd.tls.cert (or etcd.tls.ca, if the certificate is the CA)",
    });
    security.certificates().into_iter().chain(members).chain(client).collect()
}

/// Where other brokers connect to this one.
fn own_endpoint(cx: &BrokerContext) -> Option<Endpoint> {
    let listener = cx.inter_broker_listener();
    cx.image().brokers.get(&cx.id())?.inter_broker_endpoint(listener).cloned()
}

fn write_metrics(scrape: &mut Scrape<'_>, in_use: &[InUse], now_ms: Millis) {
    let samples =
        in_use.iter().map(|one| ([("used_by", one.user.as_str())], one.certificate.days_left(now_ms)));
    report! { scrape =>
        /// Days until a certificate of this broker or of etcd expires; negative afterwards
        gauge ketcd_certificate_days_left each samples;
    }
}

fn report_state(security: &Security, cx: &BrokerContext) {
    let in_use = all_in_use(security, cx);
    let now_ms = cx.clock.now_ms();
    cx.health.set(ProblemKind::CertificateInvalid, invalid(&in_use, now_ms));
    cx.health.set(ProblemKind::CertificateExpires, expiring(&in_use, now_ms));

    let unreachable = own_endpoint(cx).and_then(|own| security.connect_to_itself(&own.listener, &own.host));
    // A single broker serves its clients without this handshake.
    let (failure, risk) = match unreachable {
        Some(one) if cx.image().brokers.len() > 1 && !one.may_work_for_others => (Some(one.problem), None),
        Some(one) => (None, Some(Problem { kind: ProblemKind::InterBrokerTlsRisk, ..one.problem })),
        None => (None, None),
    };
    cx.health.set(ProblemKind::InterBrokerTls, failure);
    cx.health.set(ProblemKind::InterBrokerTlsRisk, risk);
}

fn invalid(in_use: &[InUse], now_ms: Millis) -> Option<Problem> {
    let (facts, files) = facts_and_files(in_use, |certificate| certificate.why_invalid(now_ms))?;

    let problem = Message {
        fact: &facts.join("; "),
        consequence: "new connections fail",
        repair: &format!("put a valid certificate in {files}"),
    }
    .of(ProblemKind::CertificateInvalid, facts.len());
    Some(problem)
}

fn expiring(in_use: &[InUse], now_ms: Millis) -> Option<Problem> {
    let (facts, files) = facts_and_files(in_use, |certificate| {
        let days = Some(certificate.days_left(now_ms)).filter(|days| (0.0..DAYS_WARNED).contains(days))?;
        let time = if days < 1.0 { "1 day".to_owned() } else { format!("{:.0} days", days.floor() + 1.0) };
        Some(format!("expires in less than {time}, at {}", certificate.expiry()))
    })?;

    let problem = Message {
        fact: &facts.join("; "),
        consequence: "new connections fail from then on",
        repair: &format!("renew {files}. The broker reads a changed file without a restart"),
    }
    .of(ProblemKind::CertificateExpires, facts.len());
    Some(problem)
}

/// Describes the certificates that have a `fault`, which is the end of a sentence about a certificate. Also
/// names the files of these certificates. `None` if no certificate has the fault.
fn facts_and_files(
    in_use: &[InUse],
    fault: impl Fn(&Summary) -> Option<String>,
) -> Option<(Vec<String>, String)> {
    let faulty: Vec<_> = in_use.iter().filter_map(|one| Some((one, fault(&one.certificate)?))).collect();
    let facts = distinct_facts(faulty.iter().map(|(one, fault)| {
        (one.user.clone(), format!("the certificate of {} {fault}", one.certificate.subject))
    }))?;
    let files: BTreeSet<_> = faulty.iter().map(|(one, _)| one.files).collect();
    Some((facts, Vec::from_iter(files).join(" and ")))
}

fn not_reloaded(errors: Vec<(String, TlsError)>) -> Option<Problem> {
    let facts = distinct_facts(errors.into_iter().map(|(user, error)| (user, error.to_string())))?;

    let problem = Message {
        fact: &facts.join("; "),
        consequence: "the changed certificates cannot be used, and the old ones stay",
        repair: "correct the files before a restart",
    }
    .of(ProblemKind::CertificateNotReloaded, facts.len());
    Some(problem)
}

/// Each fact once, with the users of the certificate that it is about: listeners usually share their files.
/// `None` if there is no fact.
fn distinct_facts(found: impl Iterator<Item = (String, String)>) -> Option<Vec<String>> {
    let mut users_by_fact: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (user, fact) in found {
        users_by_fact.entry(fact).or_default().push(user);
    }
    if users_by_fact.is_empty() {
        return None;
    }

    Some(users_by_fact.iter().map(|(fact, users)| format!("{fact} ({})", users.join(", "))).collect())
}
