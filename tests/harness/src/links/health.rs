//! What `ketcd cluster health` must say during the fault of a cell.

use std::path::Path;

use serde::Deserialize;

use super::cells::{BROKERS, Cell, ETCD, Fault, Place};
use crate::process::command;

#[derive(Debug, Deserialize)]
pub(super) struct Health {
    pub problems: Vec<String>,
    warnings: Vec<String>,
}

impl Health {
    pub async fn ask(program: &Path, brokers: &[String]) -> Result<Self, String> {
        let mut health = command(program);
        health.args(["cluster", "health", "-o", "json", "-b", &brokers.join(",")]);
        let output = tokio::task::spawn_blocking(move || health.output()).await;
        let output = output.expect("no panic").expect("the command starts");
        serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Whether it names the fault, and no link that works.
    pub fn is_right(&self, cell: Cell) -> bool {
        let is_blamed_wrongly =
            |(one, other)| self.names_link(one, other) && !cell.place.has_link(one, other);
        self.names_fault(cell) && !Place::Brokers.links().into_iter().any(is_blamed_wrongly)
    }

    fn names_fault(&self, Cell { place, fault }: Cell) -> bool {
        let first = place.first();
        let mut broker_links = place.links().into_iter().filter(|&(_, to)| to != ETCD);
        match fault {
            Fault::Distant => self.problems.is_empty(),
            // Writes may really be slow.
            Fault::Full | Fault::Busy => !self.says("cannot reach"),
            // The session may hold, and then nothing has failed.
            Fault::Flapping | Fault::Mtu | Fault::Slow if place.has_only_links_of_etcd() => true,
            Fault::Slow => broker_links.any(|(one, other)| {
                self.calls_slow(one) || self.calls_slow(other) || self.names_link(one, other)
            }),
            Fault::Flapping | Fault::Mtu => broker_links.any(|(one, other)| self.names_link(one, other)),
            _ if first == ETCD => BROKERS.into_iter().all(|broker| self.names_etcd_at(broker)),
            Fault::Silent => self.says(&format!("broker {first} is offline")),
            _ if place.has_link(first, ETCD) => self.names_etcd_at(first),
            _ => broker_links.all(|(one, other)| self.names_link(one, other)),
        }
    }

    fn says(&self, text: &str) -> bool {
        self.problems.iter().any(|problem| problem.contains(text))
    }

    fn names_link(&self, one: u8, other: u8) -> bool {
        let cannot_reach = |from, to| self.says(&format!("broker {from} cannot reach broker {to}"));
        cannot_reach(one, other) || cannot_reach(other, one)
    }

    fn calls_slow(&self, broker: u8) -> bool {
        let text = format!("broker {broker} is slow");
        self.says(&text) || self.warnings.iter().any(|warning| warning.contains(&text))
    }

    fn names_etcd_at(&self, broker: u8) -> bool {
        // Without the space, the name of a command of ketcd would match.
        self.problems.iter().any(|problem| is_about(problem, broker) && problem.contains(" etcd"))
    }
}

/// Whether a problem begins with `broker 2` or, if several brokers report it, with `brokers 1, 2, 3:`.
fn is_about(problem: &str, broker: u8) -> bool {
    let several = problem.strip_prefix("brokers ").and_then(|rest| rest.split_once(':'));
    problem.starts_with(&format!("broker {broker}"))
        || several.is_some_and(|(ids, _)| ids.split(", ").any(|id| id.parse() == Ok(broker)))
}
