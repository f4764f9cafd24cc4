//! Why a SASL exchange fails. Clients get these texts, so none tells whether a user exists.

/// Why a broker refuses a login.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    #[error("wrong user or password")]
    WrongPassword,
    /// A client cannot act as another user (CVE-2017-12610).
    #[error("the client wants to act as another user")]
    ActsAsAnotherUser,
    /// A connection keeps its user when it authenticates again (KIP-368).
    #[error("the client wants to become another user")]
    ChangesUser,
    #[error("channel binding is not supported")]
    ChannelBinding,
    #[error("the message is not UTF-8")]
    NotUtf8,
    #[error("the message has no {0}")]
    Missing(Field),
    #[error("the {0} is malformed")]
    Malformed(Field),
    #[error("the last message has another {0} than the first one")]
    Changed(Field),
    #[error("the message does not have three parts")]
    NotThreeParts,
    #[error("the token is not a bearer token")]
    NotBearerToken,
    #[error("this listener accepts no tokens")]
    TokensNotAccepted,
}

/// A part of a client's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Header,
    User,
    Password,
    Nonce,
    Proof,
    Token,
}

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Header => "header",
            Self::User => "user",
            Self::Password => "password",
            Self::Nonce => "nonce",
            Self::Proof => "proof",
            Self::Token => "token",
        })
    }
}

/// Why a client refuses the SCRAM challenge of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChallengeError {
    #[error("the broker's challenge is not UTF-8")]
    NotUtf8,
    #[error("the broker's challenge has another nonce")]
    OtherNonce,
    #[error("the broker's challenge has no salt")]
    NoSalt,
    #[error("the broker's challenge has no iterations")]
    NoIterations,
    #[error("the broker's challenge asks for too many iterations")]
    TooManyIterations,
}
