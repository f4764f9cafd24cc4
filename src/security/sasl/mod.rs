//! SASL mechanisms and their exchanges. The handlers and the client for other brokers send the messages.

pub mod jaas;
pub mod listener;
pub mod login;
pub mod scram;
pub mod tokens;

use std::fmt;

use self::scram::{ClientFirst, Hash, Verifier};
pub use super::login_error::{ChallengeError, Field, LoginError};
use super::{Secret, oauth};

/// A supported mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// User and password in clear text, so it needs TLS.
    Plain,
    /// SCRAM with this hash function.
    Scram(Hash),
    /// A signed token.
    OauthBearer,
}

impl Mechanism {
    /// All mechanisms, the strongest first.
    pub const ALL: [Self; 4] =
        [Self::Scram(Hash::Sha512), Self::Scram(Hash::Sha256), Self::OauthBearer, Self::Plain];

    /// The mechanisms for connections between brokers. A broker cannot request OAuth tokens.
    pub const BETWEEN_BROKERS: [Self; 3] =
        [Self::Scram(Hash::Sha512), Self::Scram(Hash::Sha256), Self::Plain];

    /// Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Self::OauthBearer => "OAUTHBEARER",
        }
    }

    /// What Kafka tells a client for [`LoginError::WrongPassword`].
    pub fn wrong_password_message(self) -> String {
        if self == Self::Plain {
            return "Authentication failed: Invalid username or password".to_owned();
        }
        format!(
            "Authentication failed during authentication due to invalid credentials with SASL \
             mechanism {self}"
        )
    }

    /// The mechanism called `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A user with its password, for connections to brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// How to authenticate.
    pub mechanism: Mechanism,
    /// The user. OAUTHBEARER ignores it.
    pub user: String,
    /// Its password; for OAUTHBEARER, the token.
    pub password: Secret,
}

/// Reads the only message of PLAIN (RFC 4616): the user and the password.
pub fn read_plain(message: &[u8]) -> Result<(String, Secret), LoginError> {
    let text = std::str::from_utf8(message).map_err(|_| LoginError::NotUtf8)?;
    let parts: Vec<&str> = text.split('\0').collect();
    let &[acts_as, user, password] = parts.as_slice() else { return Err(LoginError::NotThreeParts) };

    if user.is_empty() {
        return Err(LoginError::Missing(Field::User));
    }
    if password.is_empty() {
        return Err(LoginError::Missing(Field::Password));
    }
    if !acts_as.is_empty() && acts_as != user {
        return Err(LoginError::ActsAsAnotherUser);
    }
    Ok((user.to_owned(), password.into()))
}

/// The server's side of an exchange, between two messages of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerExchange {
    /// The client has chosen a mechanism.
    Begun(Mechanism),
    /// SCRAM: the client's proof is missing.
    AwaitsProof {
        /// The mechanism, as for the first message.
        mechanism: Mechanism,
        /// The user, or the id of a delegation token.
        user: String,
        /// Whether it is a token.
        is_token: bool,
        /// The messages so far.
        exchange: Box<scram::ServerExchange>,
    },
}

/// What follows a message of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this, and wait for the next message.
    Challenge(String, ServerExchange),
    /// The client is this user, or has this delegation token.
    Done {
        /// The user, or the id of the token.
        user: String,
        /// Whether it is a token.
        is_token: bool,
        /// The last message.
        reply: String,
    },
    /// Check this password.
    Check(String, Secret),
    CheckToken(oauth::Bearer),
}

impl ServerExchange {
    /// Handles a message. `verifier` returns the credential of a user or a delegation token, `nonce` is
    /// random, and `process_key` a secret of this process.
    pub fn advance(
        self,
        message: &[u8],
        verifier: impl FnOnce(Hash, &ClientFirst) -> Option<Verifier>,
        nonce: &str,
        process_key: &[u8],
    ) -> Result<Step, LoginError> {
        match self {
            Self::Begun(Mechanism::Plain) => {
                read_plain(message).map(|(user, password)| Step::Check(user, password))
            }
            Self::Begun(Mechanism::OauthBearer) => oauth::read_bearer(message).map(Step::CheckToken),
            Self::Begun(mechanism @ Mechanism::Scram(hash)) => {
                let first = ClientFirst::parse(message)?;
                let verifier = verifier(hash, &first);
                let verifier =
                    verifier.unwrap_or_else(|| Verifier::of_unknown_user(hash, &first.user, process_key));
                let (exchange, reply) = scram::ServerExchange::begin(hash, &first, verifier, nonce);
                let ClientFirst { user, is_token, .. } = first;
                let exchange = Box::new(exchange);
                Ok(Step::Challenge(reply, Self::AwaitsProof { mechanism, user, is_token, exchange }))
            }
            Self::AwaitsProof { user, is_token, exchange, .. } => {
                exchange.finish(message).map(|reply| Step::Done { user, is_token, reply })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_message_has_user_and_password() {
        let login =
            |text: &[u8]| read_plain(text).map(|(user, password)| (user, password.reveal().to_owned()));
        assert_eq!(login(b"\0alice\0secret"), Ok(("alice".into(), "secret".into())));
        assert_eq!(login(b"alice\0alice\0secret"), Ok(("alice".into(), "secret".into())));
        for bad in
            [&b"admin\0alice\0secret"[..], b"\0alice", b"\0\0x", b"\0alice\0", b"\0a\0b\0c", b"\xff\0a\0b"]
        {
            assert!(login(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn unknown_user_gets_same_messages_as_known_one_until_its_proof() {
        let step = |user: &str| {
            let exchange = ServerExchange::Begun(Mechanism::Scram(Hash::Sha256));
            let verifier = |hash, first: &ClientFirst| {
                (first.user == "known")
                    .then(|| Verifier::of_password(hash, "x", b"0123456789abcdef", scram::ITERATIONS))
            };
            exchange.advance(format!("n,,n={user},r=abc").as_bytes(), verifier, "def", b"key").unwrap()
        };
        let Step::Challenge(known, _) = step("known") else { panic!() };
        let Step::Challenge(unknown, exchange) = step("unknown") else { panic!() };
        assert_eq!(known.len(), unknown.len());
        assert_eq!(step("unknown"), Step::Challenge(unknown, exchange.clone()), "the salt stays the same");
        let proof = b"c=biws,r=abcdef,p=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
        assert_eq!(exchange.advance(proof, |_, _| None, "", b""), Err(LoginError::WrongPassword));
    }
}
