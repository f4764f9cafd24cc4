//! TLS, SASL and access control: who a client is, and what it may do.
//!
//! Everything here works without a broker: SASL exchanges and access rules are pure, TLS settings are built from key stores. The server
//! accepts connections with them, and the client for other brokers opens connections with them.
//!
//! - [`tls`]: certificates and keys from PEM, PKCS12 and JKS files, which are read again when they change
//! - [`sasl`]: the exchanges of PLAIN and SCRAM, for both sides; [`scram`] has the messages and credentials
//! - [`oauth`]: signed tokens of OAUTHBEARER, and the keys that check them; [`http`] fetches those
//! - [`login`]: how far a connection is authenticated
//! - [`access`]: ACLs and the decision whether a request is allowed; [`grants`] remembers what a connection may do
//! - [`tokens`]: delegation tokens
//! - [`client`]: how this program connects to brokers
//! - [`jaas`], [`principal`]: the texts of Kafka's configuration

pub mod access;
pub mod client;
pub mod grants;
pub mod http;
pub mod jaas;
pub mod listener;
pub mod login;
pub mod oauth;
pub mod principal;
pub mod sasl;
pub mod scram;
mod secret;
pub mod stream;
pub mod subject;
pub mod tls;
pub mod tokens;

pub use principal::Principal;
pub use secret::{Secret, kept_password, password_in, password_in_first_line};
