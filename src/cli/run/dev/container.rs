//! `ketcd dev --image`: what the image `ketcd` runs if it gets no arguments.

use std::path::PathBuf;

use ketcd_config::{self as config, Entry, LoadOptions};

const FLAG: &str = "--image";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";

/// The configuration file of the container. Outside of a container, `ketcd dev` ignores this variable,
/// because it may name the file of a real broker.
pub fn file(options: &LoadOptions) -> Option<PathBuf> {
    options.env.get("KETCD_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Opens `port` without TLS and logins for the clients on the container's host, unless the user has named a
/// listener. The two settings apply only together, because either could open a port that the user's other
/// setting protects.
pub fn choose_listener(options: &mut LoadOptions, port: u16) {
    // The listener of `KETCD_PORT` is on loopback, and would override the user's.
    options.flags.retain(|flag| flag.name != LISTENERS);

    let (settings, _) = config::inspect(options);
    if !settings.is_set_by_user(LISTENERS) && !settings.is_set_by_user(ADVERTISED) {
        options.flags.extend([
            Entry::of_flag(FLAG, LISTENERS, format!("PLAINTEXT://0.0.0.0:{port}")),
            Entry::of_flag(FLAG, ADVERTISED, format!("PLAINTEXT://localhost:{port}")),
        ]);
    }
}
