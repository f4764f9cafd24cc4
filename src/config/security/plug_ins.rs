//! Finds the Java classes with which a Kafka broker protects itself, such as an authorizer or a topic policy.
//!
//! ketcd has the function of Kafka's own classes built in. It cannot run any other class, which this module
//! calls a *plug-in*. A broker does not start with a plug-in as its authorizer or token validator. It refuses
//! the other plug-ins where a listener would use them (`unused.rs`).

use crate::merge::{Setting, Settings, listener_id};
use crate::problem::Problem;
use crate::sources::origin::Origin;

pub const AUTHORIZER: &str = "authorizer.class.name";
pub const PRINCIPAL_BUILDER: &str = "principal.builder.class";
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A setting whose value is a class that protects the broker.
#[derive(Debug)]
struct ClassKey {
    name: &'static str,
    /// Kafka's own classes for this setting. A class of the same name in another package is a plug-in.
    built_in: &'static [&'static str],
    /// What it means for clients that a plug-in does not run.
    consequence: &'static str,
    /// What the operator does about a plug-in that a broker always refuses. `None` if the registry declares
    /// the setting as refused, and has the repair.
    repair: Option<&'static str>,
}

const CLASS_KEYS: [ClassKey; 11] = [
    ClassKey {
        name: AUTHORIZER,
        built_in: &[
            STANDARD_AUTHORIZER,
            "kafka.security.authorizer.AclAuthorizer",
            "kafka.security.auth.SimpleAclAuthorizer",
            "StandardAuthorizer",
            "AclAuthorizer",
            "SimpleAclAuthorizer",
        ],
        consequence: "the rules of that authorizer do not apply, and only ACLs decide what a client may do",
        repair: Some(
            "write its rules as ACLs with `ketcd acl add`, and set \
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
    },
    ClassKey {
        name: "sasl.oauthbearer.jwt.validator.class",
        built_in: &[
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
        ],
        consequence: "tokens that this validator would reject can log in",
        repair: Some(
            "limit the accepted tokens with sasl.oauthbearer.expected.issuer and \
             sasl.oauthbearer.expected.audience, and remove the setting for the validator",
        ),
    },
    ClassKey {
        name: PRINCIPAL_BUILDER,
        built_in: &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"],
        consequence: "clients may get other principals, which their ACLs and quotas do not match",
        repair: None,
    },
    ClassKey {
        name: "sasl.server.callback.handler.class",
        built_in: &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
            "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
        ],
        consequence: "only ketcd's own users and token settings decide who can log in",
        repair: None,
    },
    ClassKey {
        name: "create.topic.policy.class.name",
        built_in: &[],
        consequence: "clients can create topics that this policy would reject",
        repair: None,
    },
    ClassKey {
        name: "alter.config.policy.class.name",
        built_in: &[],
        consequence: "clients can change settings in ways that this policy would reject",
        repair: None,
    },
    ClassKey {
        name: "client.quota.callback.class",
        built_in: &[],
        consequence: "only the quotas in `ketcd quota list` limit clients",
        repair: None,
    },
    ClassKey {
        name: "ssl.engine.factory.class",
        built_in: &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
        consequence: "only ketcd's ssl.* settings decide which certificates are trusted",
        repair: None,
    },
    ClassKey {
        name: "security.providers",
        built_in: &[],
        consequence: "ketcd uses its own algorithms for TLS and logins",
        repair: None,
    },
    ClassKey {
        name: "ssl.provider",
        built_in: &["SunJSSE"],
        consequence: "only ketcd's ssl.* settings decide which algorithms and certificates are accepted",
        repair: None,
    },
    ClassKey {
        name: "ssl.trustmanager.algorithm",
        built_in: &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"],
        consequence: "only ketcd's trust store decides which certificates are trusted",
        repair: None,
    },
];

/// A class that a setting names, and that ketcd cannot run.
#[derive(Debug, Clone)]
pub struct PlugIn {
    /// The name of the setting, with its prefix if it is for one listener.
    pub setting: String,
    pub class: String,
    key: &'static ClassKey,
    origin: Origin,
}

impl PlugIn {
    /// Lists the plug-ins in `settings`, except for the listeners of Kafka's controllers.
    pub fn all_in(settings: &Settings) -> Vec<Self> {
        let controllers: Vec<String> =
            settings.list("controller.listener.names").iter().map(|name| listener_id(name)).collect();

        let mut found = Vec::new();
        for key in &CLASS_KEYS {
            found.extend(settings.get(key.name).and_then(|it| Self::new(key.name.to_owned(), key, &it)));
            for (name, setting) in settings.of_listeners() {
                if name.name == key.name && !controllers.contains(&name.listener) {
                    found.extend(Self::new(name.to_string(), key, setting));
                }
            }
        }
        found
    }

    fn new(name: String, key: &'static ClassKey, setting: &Setting) -> Option<Self> {
        let class = setting.value.to_text();
        if class.is_empty() || key.built_in.contains(&class.as_str()) {
            return None;
        }
        Some(Self { setting: name, class, key, origin: setting.origin.clone() })
    }

    /// The name of the setting without the prefix of a listener.
    pub const fn key(&self) -> &'static str {
        self.key.name
    }

    /// Says what it means for clients that the class does not run.
    pub const fn consequence(&self) -> &'static str {
        self.key.consequence
    }

    fn refusal(&self) -> Option<Problem> {
        let headline = format!("{} = {:?} is a Java class, which ketcd cannot run", self.setting, self.class);
        let problem = Problem::error(headline).about(&self.setting).at(&self.origin);
        Some(problem.detail(self.consequence()).help(self.key.repair?))
    }
}

/// Returns an error for each authorizer and token validator that is a plug-in.
pub fn refusals(settings: &Settings) -> Vec<Problem> {
    PlugIn::all_in(settings).iter().filter_map(PlugIn::refusal).collect()
}

/// Whether `class` is one of Kafka's own classes for the setting called `name`.
pub(super) fn is_built_in(name: &str, class: &str) -> bool {
    CLASS_KEYS.iter().any(|key| key.name == name && key.built_in.contains(&class))
}
