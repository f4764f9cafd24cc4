//! `ketcd topic consume --decode`, and the options that name a schema registry.

use std::path::PathBuf;

use ketcd_records::printer::Decoding;
use ketcd_schemas::{Decoder, RegistrySettings};

use crate::prelude::*;

const URL_VARIABLE: &str = "KETCD_SCHEMA_REGISTRY_URL";

#[derive(Debug, Default, clap::Args)]
pub struct DecodeArgs {
    /// Print Avro, Protobuf and JSON Schema records as JSON, with the schemas of a registry
    #[arg(long, requires = "schema_registry")]
    decode: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Debug, Default, clap::Args)]
pub struct RegistryArgs {
    /// URL of the registry; its USER:PASSWORD is in KETCD_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO
    #[arg(long, value_name = "URL", env = URL_VARIABLE, hide_env_values = true)]
    schema_registry: Option<String>,
    /// PEM file with the CA certificates of the registry
    #[arg(long, value_name = "FILE", env = "KETCD_SCHEMA_REGISTRY_SSL_TRUSTSTORE_LOCATION")]
    schema_registry_ca: Option<PathBuf>,
}

impl DecodeArgs {
    /// `None` without `--decode`.
    pub fn decoding(self) -> Outcome<Option<Decoding>> {
        if !self.decode {
            return Ok(None);
        }
        Ok(Some(Decoding::new(self.registry.decoder()?, |warning| message!("warning: {warning}"))))
    }
}

impl RegistryArgs {
    /// The variable may be set for other commands, so it shows no intent.
    pub fn is_named_by_option(&self) -> bool {
        self.schema_registry.is_some() && self.schema_registry != std::env::var(URL_VARIABLE).ok()
    }

    pub fn decoder(&self) -> Outcome<Decoder> {
        let url = self.schema_registry.clone().unwrap_or_default();
        let login =
            std::env::var("KETCD_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO").ok().filter(|it| !it.is_empty());
        let settings =
            RegistrySettings { url, login: login.map(Into::into), ca_file: self.schema_registry_ca.clone() };
        Decoder::new(&settings).map_err(Error::invalid)
    }
}
