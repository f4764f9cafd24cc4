//! The main process of the image `kafka`. Where Kafka's settings name KRaft controllers, it runs members of
//! etcd in their place.
//!
//! [`plan`] decides what a container runs, and [`adoption`] takes over a volume of Apache Kafka.

mod adoption;
mod bitnami;
mod member;
mod plan;
mod quorum;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ketcd_base::info;
use ketcd_base::sys::files::read::exists;
use ketcd_client::reports::ProblemKind;
use ketcd_config::{self as config, Config, Entry, LoadOptions, Problem, REPLICATION_FACTOR, Settings};
use ketcd_embedded_etcd as embedded_etcd;
use ketcd_node::Node;

use self::adoption::{LogDirectories, Request, State};
use self::member::Etcd;
use self::plan::{Container, MemberPlan, Plan};
use self::quorum::{Quorum, RETRY_PAUSE, lacks_quorum};
use super::{BrokerArgs, WebUi, checked_settings, closed_web_ui, load, run, unadopted};
use crate::prelude::*;
use crate::signals::StopSignals;

/// In the first log directory.
const ETCD_FOLDER: &str = "etcd";
const FLAG: &str = "--kafka-image";
const ENDPOINTS_VARIABLE: &str = "KETCD_ETCD_ENDPOINTS";
/// How often a container says that it waits for etcd.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until a signal, or until the broker or etcd ends.
pub async fn start(mut options: LoadOptions, args: &BrokerArgs, web_ui: WebUi) -> Outcome {
    // Process 1 ignores the signals that it has no handler for.
    let mut signals = StopSignals::new()?;
    options.env.retain(|name, value| name != ENDPOINTS_VARIABLE || !value.is_empty());
    bitnami::add_defaults(&mut options, &exists)?;
    keep_kafkas_replication_factor(&mut options);

    let request = Request::of(&options.env)?;
    let directories = LogDirectories::of(&config::inspect(&options).0);
    if request == Request::Undo {
        return adoption::undo::run(&directories);
    }
    let state = directories.state()?;
    request.check(&directories, state)?;
    if state.uses_folders() {
        use_folders(&mut options, &directories);
    }

    let container = inspect(&options, checked_settings(&options)?, state);
    let plan = container.plan()?;
    if container.takes_admin_port() {
        options.flags.push(Entry::of_flag(FLAG, "admin.listen", "127.0.0.1:0".to_owned()));
    }

    let config = if plan.has_broker() {
        let options = with_endpoints(options, plan.endpoints());
        bitnami::check_passwords(&options)?;
        if state.needs_adoption() {
            tokio::select! {
                adopted = Box::pin(adoption::adopt(&options, &directories)) => adopted?,
                _ = signals.recv() => return Ok(()),
            }
        }
        unadopted::check_log_dirs(&options)?;
        Some(load(&options, args.log_level.clone())?.0)
    } else {
        None
    };

    let mut etcd = None;
    if let Plan::Cluster { quorum, member, .. } = &plan {
        tokio::select! {
            prepared = prepare_etcd(quorum, member.as_ref(), &container.settings, &mut etcd) => prepared?,
            never = report_waiting(quorum) => match never {},
            _ = signals.recv() => return Ok(()),
        }
    }

    let stop = async || {
        tokio::select! {
            signal = signals.recv() => signal,
            _ = until_ended(&mut etcd) => "the end of etcd",
        }
    };
    let served = serve(config, &plan, args, web_ui, stop).await;

    match etcd {
        Some(etcd) => served.and(etcd.stop().await),
        None => served,
    }
}

/// Returns an error if these settings name no etcd, and the image would refuse them on a new volume because
/// the broker would not join the others.
pub fn separation_problem(options: &LoadOptions) -> Option<Problem> {
    let (settings, _) = config::inspect(options);
    if settings.is_set_by_user("etcd.endpoints") {
        return None;
    }

    let container = Container { has_embedded_store: false, ..inspect(options, settings, State::Empty) };
    let refusal = container.separation()?.refusal();
    let mut problem = Problem::error("the image ketcd:kafka would not start on a new volume");
    problem.details.push(refusal.cause);
    problem.help = refusal.remedies;
    Some(problem)
}

/// Files for Kafka's images expect that a topic gets one replica, unless they set another number.
fn keep_kafkas_replication_factor(options: &mut LoadOptions) {
    if !config::inspect(options).0.is_set_by_user(REPLICATION_FACTOR) {
        options.flags.push(Entry::of_flag(FLAG, REPLICATION_FACTOR, "1".to_owned()));
    }
}

/// Changes the settings so that the broker serves ketcd's folders in Kafka's log directories.
fn use_folders(options: &mut LoadOptions, directories: &LogDirectories) {
    options.flags.push(Entry::of_flag(FLAG, "log.dirs", directories.for_broker()));
    options.flags.extend(directories.cluster_id().map(|id| Entry::of_flag(FLAG, "cluster.id", id)));
}

fn inspect(options: &LoadOptions, settings: Settings, volume: State) -> Container {
    let data = data_directory(&settings);
    let as_single = config::load(&with_endpoints(options.clone(), Some("embedded".to_owned())));
    Container {
        settings,
        volume,
        host_name: config::sources::machine::host_name(&options.env, &options.read),
        initial_controllers: options.env.get("KAFKA_INITIAL_CONTROLLERS").cloned().unwrap_or_default(),
        has_endpoints_variable: options.env.contains_key(ENDPOINTS_VARIABLE),
        has_embedded_store: has_embedded_store(&data),
        has_data_of_kafka: exists(&data.join("__cluster_metadata-0")),
        clients_authenticate: as_single.as_ref().is_ok_and(|config| config.broker().is_secured()),
        uses_zookeeper: as_single.is_ok_and(|config| {
            config.without_effect().values().flatten().any(|key| key == "zookeeper.connect")
        }),
    }
}

fn data_directory(settings: &Settings) -> PathBuf {
    config::log_dirs(settings).into_iter().next().unwrap_or_default()
}

/// One that was copied to another etcd counts too: the broker then asks for that etcd.
fn has_embedded_store(data: &Path) -> bool {
    let names = [embedded_etcd::FILE_NAME, embedded_etcd::COPYING_FILE_NAME, embedded_etcd::COPIED_FILE_NAME];
    // One beside the data of etcd is left of a start that was refused.
    names.iter().any(|name| exists(&data.join(name))) && !exists(&data.join(ETCD_FOLDER))
}

fn with_endpoints(mut options: LoadOptions, endpoints: Option<String>) -> LoadOptions {
    options.flags.extend(endpoints.map(|value| Entry::of_flag(FLAG, "etcd.endpoints", value)));
    options
}

/// Starts the member of this container, if it has one, and waits until the quorum works.
async fn prepare_etcd(
    quorum: &Quorum,
    member: Option<&MemberPlan>,
    settings: &Settings,
    etcd: &mut Option<Etcd>,
) -> Outcome {
    if let Some(member) = member {
        let data = data_directory(settings).join(ETCD_FOLDER);
        *etcd = Some(Etcd::start(quorum, member, &data, settings.text("cluster.id")).await?);
    }

    tokio::select! {
        works = until_quorum_works(quorum) => works,
        error = until_ended(etcd) => Err(error),
    }
}

async fn until_quorum_works(quorum: &Quorum) -> Outcome {
    let stored = quorum.client().stored()?;
    while lacks_quorum(&stored).await {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

async fn report_waiting(quorum: &Quorum) -> ! {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        message!("waiting for etcd at {}: {}", quorum.endpoints(), quorum.what_it_needs());
    }
}

async fn until_ended(etcd: &mut Option<Etcd>) -> Error {
    match etcd {
        Some(etcd) => etcd.until_ended().await,
        None => std::future::pending().await,
    }
}

/// A container without a `config` is only a controller.
async fn serve(
    config: Option<Config>,
    plan: &Plan,
    args: &BrokerArgs,
    web_ui: WebUi,
    mut stop: impl AsyncFnMut() -> &'static str,
) -> Outcome {
    let Some(config) = config else {
        args.print_ready_line();
        message!("{}: stopping", stop().await);
        return Ok(());
    };

    let ready = |node: &Node| {
        if let Plan::Single { warning: Some(warning) } = plan {
            node.broker().cx.health.set(ProblemKind::SeparateCluster, Some(warning.clone()));
        }
        if let Some(note) = closed_web_ui(node) {
            info!("the web UI is {note}");
        }
        args.announce(node);
    };
    run(config, web_ui, stop, ready).await
}
