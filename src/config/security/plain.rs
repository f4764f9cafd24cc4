//! Finds the users who may log in to a listener with PLAIN.

use std::collections::BTreeMap;

use ketcd_security::Secret;
use ketcd_security::sasl::{Credentials, Mechanism};

use super::{Keys, initial_users};
use crate::problem::Problem;
use crate::sources::origin::Origin;

const JAAS: &str = "sasl.jaas.config";

impl Keys<'_> {
    /// Returns the users that the listener's JAAS entry lists. If there are none, the SCRAM users log in.
    pub(super) fn plain_users(&self, problems: &mut Vec<Problem>) -> BTreeMap<String, Option<Secret>> {
        let entry = self.jaas(Mechanism::Plain, problems);
        let listed = entry.map(|entry| entry.plain_users()).unwrap_or_default();
        let mut users: BTreeMap<_, _> =
            listed.into_iter().map(|(user, password)| (user, Some(password))).collect();
        if self.settings.setting_of_listener(self.listener, Some(Mechanism::Plain), JAAS).is_some() {
            return users;
        }

        if users.is_empty() {
            problems.extend(self.unknown_list());
        } else if self.has_users_of_bitnami() {
            // In Bitnami's image, these users can log in unless the listener has its own entry. Their
            // passwords are those in etcd, so that an operator can change them and delete the users.
            let of_variables = initial_users(self.settings, false, &mut Vec::new());
            users.extend(of_variables.into_iter().map(|(user, _)| (user, None)));
        }
        users
    }

    fn has_users_of_bitnami(&self) -> bool {
        let origin = self.settings.origin("scram.initial.users");
        matches!(origin, Origin::Env { name } if name.contains("KAFKA_CLIENT_USERS"))
    }

    /// The error if a JAAS file that cannot be used may list the users, and so may exclude the SCRAM users.
    fn unknown_list(&self) -> Option<Problem> {
        let origin = self.settings.broken_jaas_file.as_ref().filter(|_| !self.has_users_of_bitnami())?;
        let what =
            format!("listener {} has PLAIN, but the JAAS file with its users is not usable", self.listener);
        Some(Problem::error(what).at(origin).help("correct that file, or remove the option that names it"))
    }

    /// Returns an error if the listener would refuse the PLAIN login with which other brokers connect to it.
    pub(super) fn refusal_of_brokers(&self, login: &Credentials) -> Option<Problem> {
        let Credentials { mechanism, user, password } = login;
        let users = self.plain_users(&mut Vec::new());
        let is_listed = users.get(user).is_some_and(|listed| listed.as_ref().is_none_or(|it| it == password));
        if *mechanism != Mechanism::Plain || users.is_empty() || is_listed {
            return None;
        }

        let fault = if users.contains_key(user) { "with another password" } else { "without that user" };
        let what = format!(
            "brokers log in to listener {} as {user}, but its JAAS entry lists users {fault}",
            self.listener
        );
        let problem = self.problem_of_mechanism(Mechanism::Plain, JAAS, what);
        let problem = problem.detail("only the listed users can log in with PLAIN");
        Some(problem.help(format!("add user_{user}=\"PASSWORD\" to the entry, with the brokers' password")))
    }
}
