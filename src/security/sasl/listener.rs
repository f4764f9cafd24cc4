//! How clients of a listener authenticate.

use std::collections::BTreeMap;
use std::time::Duration;

use ketcd_base::types::enumeration;

use super::Mechanism;
use crate::Secret;
use crate::oauth::TokenRules;
use crate::oauth::provider::KeyProvider;
use crate::principal::MappingRules;
use crate::tls::TlsSettings;

enumeration! {
    /// The protocol of a listener.
    pub enum SecurityProtocol {
        /// Kafka's protocol over plain TCP.
        Plaintext => "PLAINTEXT",
        /// Over TLS.
        Ssl => "SSL",
        SaslPlaintext => "SASL_PLAINTEXT",
        /// With SASL over TLS.
        SaslSsl => "SASL_SSL",
    }
}

impl SecurityProtocol {
    /// Whether connections are encrypted.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients authenticate with SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// How clients of a listener authenticate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListenerSecurity {
    /// `None`: without TLS.
    pub tls: Option<TlsSettings>,
    /// How certificates of clients become principals.
    pub principals: MappingRules,
    /// `None`: without SASL.
    pub sasl: Option<SaslConfig>,
}

impl ListenerSecurity {
    /// The protocol that clients use.
    pub const fn protocol(&self) -> SecurityProtocol {
        match (self.tls.is_some(), self.sasl.is_some()) {
            (false, false) => SecurityProtocol::Plaintext,
            (true, false) => SecurityProtocol::Ssl,
            (false, true) => SecurityProtocol::SaslPlaintext,
            (true, true) => SecurityProtocol::SaslSsl,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslConfig {
    /// The mechanisms that clients may use.
    pub mechanisms: Vec<Mechanism>,
    /// All users of PLAIN, from `user_NAME` in `sasl.jaas.config`. If there are none, the SCRAM users in etcd
    /// can log in with PLAIN. A user without a password here has the one that it has in etcd.
    pub plain_users: BTreeMap<String, Option<Secret>>,
    /// The time after which clients must authenticate again, for each mechanism that has such a limit.
    pub max_sessions: BTreeMap<Mechanism, Duration>,
    /// What tokens must have and where their keys are, if OAUTHBEARER is enabled.
    pub tokens: Option<(TokenRules, KeyProvider)>,
}
