//! Delegation tokens (KIP-48, KIP-373): a client creates one for programs that then authenticate as the
//! client, without its password.
//!
//! A token is used like a user with a password, which is an HMAC of its id. etcd has no secret: only whose
//! token it is, and until when.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use super::scram::{Hash, ITERATIONS, Verifier};
use crate::Secret;

/// One token. Times are in milliseconds since the epoch, and clients are names of users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    pub id: String,
    /// The user as whom its holder is authenticated.
    pub owner: String,
    /// Who created it.
    pub requester: String,
    /// Who may renew it, besides the owner.
    pub renewers: Vec<String>,
    /// When it was created.
    pub issued_ms: i64,
    /// When it expires, unless it is renewed.
    pub expires_ms: i64,
    /// When it expires at the latest.
    pub ends_ms: i64,
}

const RENEWER: &str = "renewer.";

impl DelegationToken {
    /// The HMAC of a token, which identifies it in requests.
    pub fn hmac(id: &str, key: &Secret) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA512, key.reveal().as_bytes());
        hmac::sign(&key, id.as_bytes()).as_ref().to_vec()
    }

    /// The credential for authentication with SCRAM. Costs some milliseconds.
    pub fn verifier(id: &str, key: &Secret, hash: Hash) -> Verifier {
        let password = STANDARD.encode(Self::hmac(id, key));
        Verifier::of_password(hash, &password, id.as_bytes(), ITERATIONS)
    }

    /// Whether a client may renew and expire the token.
    pub fn is_managed_by(&self, user: &str) -> bool {
        self.owner == user || self.renewers.iter().any(|renewer| renewer == user)
    }

    /// Whether a user owns the token, has requested it, or may renew it.
    pub fn involves(&self, user: &str) -> bool {
        self.requester == user || self.is_managed_by(user)
    }

    /// The values in etcd.
    pub fn to_entries(&self) -> BTreeMap<String, String> {
        let times = [("issued", self.issued_ms), ("expires", self.expires_ms), ("ends", self.ends_ms)];
        let times = times.map(|(name, time)| (name.to_owned(), time.to_string()));
        let users = [("owner", &self.owner), ("requester", &self.requester)];
        let users = users.map(|(name, user)| (name.to_owned(), user.clone()));
        let renewers = self.renewers.iter().enumerate();
        let renewers = renewers.map(|(number, user)| (format!("{RENEWER}{number}"), user.clone()));
        times.into_iter().chain(users).chain(renewers).collect()
    }

    /// Reads [`DelegationToken::to_entries`].
    pub fn from_entries(id: &str, entries: &BTreeMap<String, String>) -> Option<Self> {
        let time = |name: &str| entries.get(name)?.parse().ok();
        let renewers = entries.iter().filter(|(name, _)| name.starts_with(RENEWER));
        Some(Self {
            id: id.to_owned(),
            owner: entries.get("owner")?.clone(),
            requester: entries.get("requester")?.clone(),
            renewers: renewers.map(|(_, user)| user.clone()).collect(),
            issued_ms: time("issued")?,
            expires_ms: time("expires")?,
            ends_ms: time("ends")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_survives_encoding_and_its_password_depends_on_the_key() {
        let token = DelegationToken {
            id: "abc".to_owned(),
            owner: "alice".to_owned(),
            requester: "bob".to_owned(),
            renewers: vec!["carol".to_owned(), "dave;erin".to_owned()],
            issued_ms: 1,
            expires_ms: 2,
            ends_ms: 3,
        };
        assert_eq!(DelegationToken::from_entries("abc", &token.to_entries()), Some(token.clone()));
        assert!(token.is_managed_by("alice") && token.is_managed_by("carol") && !token.is_managed_by("bob"));
        assert_ne!(DelegationToken::hmac("abc", &"x".into()), DelegationToken::hmac("abc", &"y".into()));
    }
}
