//! TLS, SASL and access control: who a client is, and what it may do.
//!
//! Everything here works without a broker: SASL exchanges and ACLs are pure, TLS settings are built from key
//! stores. The server accepts connections with them, and the client for other brokers opens connections with
//! them.
//!
//! - [`tls`]: certificates and keys from PEM, PKCS12 and JKS files, which are read again when they change
//! - [`sasl`]: the exchanges of PLAIN and SCRAM, for both sides; [`sasl::scram`] has the messages and
//!   credentials
//! - [`oauth`]: signed tokens of OAUTHBEARER, and the keys that check them
//! - [`http`]: requests to token providers and schema registries
//! - [`sasl::login`]: how far a connection is authenticated
//! - [`authorizer`]: ACLs and the decision whether a request is allowed; [`grants`] remembers what a
//!   connection may do
//! - [`sasl::tokens`]: delegation tokens
//! - [`client`]: how this program connects to brokers
//! - [`sasl::jaas`], [`principal`]: the texts of Kafka's configuration
#![cfg(unix)]
#![deny(unsafe_code)]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation))]

pub mod authorizer;
pub mod client;
pub mod grants;
pub mod http;
mod login_error;
pub mod oauth;
pub mod principal;
pub mod sasl;
mod secret;
pub mod stream;
pub mod subject;
pub mod tls;

pub use principal::Principal;
pub use secret::{Secret, kept_password, password_in, password_in_first_line};
