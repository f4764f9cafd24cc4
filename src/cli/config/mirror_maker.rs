//! The properties file of MirrorMaker 2: which topics and settings it copies, and between which clusters.

use std::collections::BTreeMap;
use std::path::Path;

use ketcd_adoption::properties::read_properties;
use regex::RegexSet;

use super::refuse;
use crate::client::security::ClientSecurityArgs;
use crate::prelude::*;

/// The defaults of MirrorMaker 4.
const EXCLUDED_TOPICS: &str = r"mm2.*\.internal, .*\.replica, __.*";
const EXCLUDED_KEYS: &str = ".*.replication.throttled.replicas, message.timestamp.difference.max.ms, \
    message.timestamp.type, unclean.leader.election.enable, min.insync.replicas";

type Properties = BTreeMap<String, String>;

/// One enabled `SOURCE->TARGET`.
pub struct Flow {
    pub source: ClientSecurityArgs,
    pub target: ClientSecurityArgs,
    /// What the names of topics begin with in the target.
    pub prefix: String,
    pub replication_factor: i16,
    topics: RegexSet,
    excluded_topics: RegexSet,
    excluded_keys: RegexSet,
}

impl Flow {
    pub fn all_in(path: &Path) -> Outcome<Vec<Self>> {
        let file = read_properties(path, |_| true, refuse)?;
        let enabled = file.iter().filter(|(_, value)| value.eq_ignore_ascii_case("true"));
        let flows = enabled.filter_map(|(key, _)| key.strip_suffix(".enabled")?.split_once("->"));
        let is_cluster = |alias: &str| {
            file.get("clusters").is_some_and(|all| all.split(',').any(|one| one.trim() == alias))
        };
        let flows = flows.filter(|(source, target)| is_cluster(source) && is_cluster(target));

        let flows: Vec<Self> =
            flows.map(|(source, target)| Self::new(&file, source, target)).collect::<Outcome<_>>()?;
        if flows.is_empty() {
            return Err(Error::invalid("the file copies nothing")
                .at(path.display())
                .help("it needs clusters = A, B and A->B.enabled = true"));
        }
        Ok(flows)
    }

    fn new(file: &Properties, source: &str, target: &str) -> Outcome<Self> {
        let own = overridden(file, &[format!("{source}->{target}.")]);
        let get = |key: &str, default: &'static str| own.get(key).map_or(default, String::as_str);
        let patterns = |key: &str, default| {
            // Java has more syntax, such as look-ahead.
            whole_names(get(key, default)).unwrap_or_else(|_| {
                message!(
                    "warning: a pattern of {key} is not understood, so the comparison takes the default: \
                     {default}"
                );
                whole_names(default).expect("the defaults are valid")
            })
        };
        let replication_factor = get("replication.factor", "2").trim().parse();
        let replication_factor =
            replication_factor.map_err(|error| Error::invalid(format!("replication.factor: {error}")))?;
        let client = |alias: &str| {
            ClientSecurityArgs::of_settings(overridden(
                file,
                &[format!("{alias}."), format!("{alias}.admin.")],
            ))
        };

        let keeps_names = get("replication.policy.class", "").ends_with("IdentityReplicationPolicy");
        Ok(Self {
            source: client(source),
            target: client(target),
            prefix: if keeps_names {
                String::new()
            } else {
                [source, get("replication.policy.separator", ".")].concat()
            },
            topics: patterns("topics", ".*"),
            replication_factor,
            excluded_topics: patterns("topics.exclude", EXCLUDED_TOPICS),
            excluded_keys: patterns("config.properties.exclude", EXCLUDED_KEYS),
        })
    }

    pub fn copies_topic(&self, name: &str) -> bool {
        self.topics.is_match(name) && !self.excluded_topics.is_match(name)
    }

    pub fn copies_key(&self, name: &str) -> bool {
        !self.excluded_keys.is_match(name)
    }
}

fn whole_names(patterns: &str) -> Result<RegexSet, regex::Error> {
    RegexSet::new(patterns.split(',').map(|pattern| format!("^(?:{})$", pattern.trim())))
}

/// The file's values, of which those with a prefix replace the general ones.
fn overridden(file: &Properties, prefixes: &[String]) -> Properties {
    let mut values = file.clone();
    for prefix in prefixes {
        values.extend(
            file.iter()
                .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))),
        );
    }
    values
}
