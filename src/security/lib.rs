//! TLS, SASL and access control: who a client is, and what it may do.
//!
//! Everything in this crate works without a broker. The SASL exchanges and the decisions about ACLs do no
//! I/O, and the TLS settings are built from key stores. The server uses them to accept connections, and
//! ketcd's Kafka client uses them to open connections.
//!
//! | module | subject |
//! |---|---|
//! | [`tls`] | certificates and keys from PEM, PKCS12 and JKS files, read again when they change |
//! | [`sasl`] | both sides of the exchanges of PLAIN and SCRAM |
//! | [`sasl::scram`] | the messages and credentials of SCRAM |
//! | [`sasl::login`] | how far a connection is authenticated |
//! | [`sasl::tokens`] | delegation tokens |
//! | [`oauth`] | the signed tokens of OAUTHBEARER, and the keys that verify them |
//! | [`authorizer`] | ACLs, and the decision whether a request is allowed |
//! | [`grants`] | a cache of what a connection may do |
//! | [`sasl::jaas`], [`principal`] | JAAS entries and principals, as Kafka's configuration writes them |
//! | [`client`] | the TLS and SASL settings with which this program connects to brokers |
//! | [`http`] | requests to token providers and schema registries |
//!
//! Begin reading at [`sasl::login`] for authentication, and at [`authorizer`] for permissions.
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
