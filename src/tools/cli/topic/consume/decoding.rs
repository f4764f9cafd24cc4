//! `ketcd topic consume --decode`.

use std::path::PathBuf;

use crate::cli::prelude::*;
use crate::records::printer::Decoding;
use crate::schemas::{Decoder, RegistrySettings};

#[derive(Debug, clap::Args)]
pub struct DecodeArgs {
    /// Print Avro, Protobuf and JSON Schema records as JSON, with the schemas of a registry
    #[arg(long, requires = "schema_registry")]
    decode: bool,
    /// URL of the registry; its USER:PASSWORD is in KETCD_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO
    #[arg(long, value_name = "URL", env = "KETCD_SCHEMA_REGISTRY_URL", hide_env_values = true)]
    schema_registry: Option<String>,
    /// PEM file with the CA certificates of the registry
    #[arg(long, value_name = "FILE", env = "KETCD_SCHEMA_REGISTRY_SSL_TRUSTSTORE_LOCATION")]
    schema_registry_ca: Option<PathBuf>,
}

impl DecodeArgs {
    /// `None` without `--decode`.
    pub fn decoding(self) -> Outcome<Option<Decoding>> {
        let Some(url) = self.schema_registry.filter(|_| self.decode) else { return Ok(None) };
        let login =
            std::env::var("KETCD_SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO").ok().filter(|it| !it.is_empty());
        let settings =
            RegistrySettings { url, login: login.map(Into::into), ca_file: self.schema_registry_ca };
        let decoder = Decoder::new(&settings).map_err(Error::invalid)?;
        Ok(Some(Decoding::new(decoder, |warning| message!("warning: {warning}"))))
    }
}
