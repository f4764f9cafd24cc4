//! Client quotas: what and whom they limit (`ClientQuotaManager`; KIP-13, KIP-257, KIP-546, KIP-599,
//! KIP-612).

use std::fmt;

use super::enumeration;

enumeration! {
    /// What a quota limits, per second. Its name is Kafka's key.
    pub enum Quota {
        /// Bytes of Produce requests.
        ProducerBytes => "producer_byte_rate",
        /// Bytes of records in Fetch responses.
        ConsumerBytes => "consumer_byte_rate",
        /// Time of a thread, in percent.
        RequestPercentage => "request_percentage",
        /// Partitions that are created and deleted.
        ControllerMutations => "controller_mutation_rate",
        Connections => "connection_creation_rate",
    }
}

/// The users, client ids or addresses of a [`QuotaEntity`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuotaName {
    /// Each one without a quota of its own.
    Default,
    Is(String),
}

/// Whom a quota limits. A part that is `None` does not matter. Either `ip` is set or the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity {
    /// Name of the principal.
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    /// IP address of the client.
    pub ip: Option<QuotaName>,
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [("user", &self.user), ("client id", &self.client_id), ("address", &self.ip)];
        let parts = parts.into_iter().filter_map(|(kind, name)| match name.as_ref()? {
            QuotaName::Default => Some(format!("every {kind}")),
            QuotaName::Is(name) => Some(format!("{kind} {name}")),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

impl QuotaName {
    /// Stands for [`QuotaName::Default`] in commands and files.
    const ALL_OTHERS: &str = "*";

    pub fn from_text(text: &str) -> Self {
        if text == Self::ALL_OTHERS { Self::Default } else { Self::Is(text.to_owned()) }
    }

    pub fn text(&self) -> &str {
        self.name().unwrap_or(Self::ALL_OTHERS)
    }

    /// The name as it appears in requests.
    fn name(&self) -> Option<&str> {
        if let Self::Is(name) = self { Some(name) } else { None }
    }
}

impl QuotaEntity {
    /// Kafka's names of the parts.
    pub const USER: &str = "user";
    pub const CLIENT_ID: &str = "client-id";
    pub const IP: &str = "ip";

    /// The entity as commands and files name it.
    pub fn from_texts(user: Option<&str>, client_id: Option<&str>, ip: Option<&str>) -> Self {
        let [user, client_id, ip] = [user, client_id, ip].map(|part| part.map(QuotaName::from_text));
        Self { user, client_id, ip }
    }

    /// The reverse of [`QuotaEntity::from_texts`].
    pub fn texts(&self) -> [Option<String>; 3] {
        [&self.user, &self.client_id, &self.ip].map(|part| part.as_ref().map(|name| name.text().to_owned()))
    }

    /// The parts with Kafka's names, in Kafka's order; the name of the default is `None`.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        let parts = [(Self::CLIENT_ID, &self.client_id), (Self::USER, &self.user), (Self::IP, &self.ip)];
        parts.into_iter().filter_map(|(kind, name)| Some((kind, name.as_ref()?.name())))
    }

    /// The entities that a client belongs to. The quota of the first one with a quota applies.
    pub fn of_client(user: &str, client_id: &str) -> [Self; 8] {
        let is = |name: &str| Some(QuotaName::Is(name.to_owned()));
        let default = || Some(QuotaName::Default);
        let entity = |user, client_id| Self { user, client_id, ip: None };
        [
            entity(is(user), is(client_id)),
            entity(is(user), default()),
            entity(is(user), None),
            entity(default(), is(client_id)),
            entity(default(), default()),
            entity(default(), None),
            entity(None, is(client_id)),
            entity(None, default()),
        ]
    }

    /// Returns the quota entities for new connections from the address `ip`. The first entity that has a
    /// quota applies.
    pub fn of_address(ip: &str) -> [Self; 2] {
        [QuotaName::Is(ip.to_owned()), QuotaName::Default]
            .map(|name| Self { ip: Some(name), ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_of_user_comes_before_quota_of_client_id() {
        let entities = QuotaEntity::of_client("alice", "app");
        let place = |user: Option<QuotaName>, client_id: Option<QuotaName>| {
            entities.iter().position(|entity| (&entity.user, &entity.client_id) == (&user, &client_id))
        };
        let is = |name: &str| Some(QuotaName::Is(name.to_owned()));
        assert_eq!(place(is("alice"), is("app")), Some(0));
        assert!(place(is("alice"), None) < place(Some(QuotaName::Default), is("app")));
        assert!(place(Some(QuotaName::Default), None) < place(None, is("app")));
    }
}
