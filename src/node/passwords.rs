//! `scram.initial.users.update`: follows the passwords in the files of a running broker.
//!
//! A broker writes a password only at its start and when its own files change. So one whose files are behind
//! does not undo the change of another.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use ketcd_base::types::task;
use ketcd_broker::auth::Auth;
use ketcd_broker::context::BrokerContext;
use ketcd_client::reports::{Message, ProblemKind};
use ketcd_config::Config;
use ketcd_config::problem::{ConfigErrors, Severity};
use ketcd_security::Secret;
use ketcd_security::client::ClientSecurity;
use tokio_util::sync::CancellationToken;

/// Interval between two reads of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Gives changed passwords to their users and to this broker's new connections, until `stop`.
pub async fn follow(
    cx: Arc<BrokerContext>,
    auth: Arc<Auth>,
    to_brokers: Arc<ClientSecurity>,
    stop: CancellationToken,
) {
    if !cx.broker_config().updates_initial_users {
        return;
    }

    let mut applied = cx.broker_config().initial_users.clone();
    let polls = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let updated = update(Arc::clone(&cx.config), &auth, &to_brokers, &mut applied).await;
            let warning = updated.err().map(|error| {
                Message {
                    fact: &format!("the passwords of scram.initial.users cannot be updated: {error}"),
                    consequence: "the old passwords stay",
                    repair: "remove the cause. The broker tries again by itself",
                }
                .of(ProblemKind::PasswordsNotReloaded, 1)
            });
            cx.health.set(ProblemKind::PasswordsNotReloaded, warning);
        }
    };
    stop.run_until_cancelled(polls).await;
}

async fn update(
    config: Arc<Config>,
    auth: &Auth,
    to_brokers: &ClientSecurity,
    applied: &mut Vec<(String, Secret)>,
) -> anyhow::Result<()> {
    let now = task::spawn_blocking(move || config.load_again()).await?;
    let now = now.map_err(|errors| anyhow!("{}; correct the files before a restart", headlines(&errors)))?;
    let keys = now.broker();

    for (user, password) in keys.initial_users.iter().filter(|entry| !applied.contains(entry)) {
        let written = auth.set_initial_user(user, password).await;
        written.map_err(|error| anyhow!("{error}; they change when etcd takes writes again"))?;
    }
    applied.clone_from(&keys.initial_users);

    // Another user or mechanism may need settings that only a restart applies.
    if let Some(new) = &keys.between_brokers.credentials
        && to_brokers.credentials().is_some_and(|old| old.user == new.user && old.mechanism == new.mechanism)
    {
        to_brokers.set_credentials(new.clone());
    }
    Ok(())
}

fn headlines(errors: &ConfigErrors) -> String {
    let errors = errors.problems.iter().filter(|problem| problem.severity == Severity::Error);
    errors.map(|error| error.headline.as_str()).collect::<Vec<_>>().join("; ")
}
