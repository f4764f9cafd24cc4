//! The URLs of a store and of its server.

use iri_string::types::UriAbsoluteStr;
use percent_encoding::percent_decode_str;

/// A URL without a login and without a query, so that it can be shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url<'a> {
    pub scheme: &'a str,
    /// A bucket, or a server with its port. Empty for a folder.
    pub host: &'a str,
    /// Without escapes, and without a slash at either end.
    pub path: String,
}

impl<'a> Url<'a> {
    /// An error is the end of a sentence that starts with "it". It never has a part of `text`, which may
    /// contain a secret.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").ok_or("is not a URL, such as s3://bucket/prefix")?;
        if rest.contains(['?', '#']) || (rest.contains('@') && scheme != "file") {
            return Err("must not have a login or a query: use remote.storage.credentials.file");
        }
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = percent_decode_str(path.trim_matches('/')).decode_utf8_lossy().into_owned();
        let is_odd = |part: &str| matches!(part, "" | "." | "..") || part.contains(char::is_control);
        match scheme {
            "file" if !host.is_empty() || path.is_empty() => {
                Err("must name an absolute path, as in file:///mnt/bucket")
            }
            "http" | "https" if !names_server(text) => {
                Err("must name a host, as in https://s3.example.com:9000")
            }
            "file" | "http" | "https" => Ok(Self { scheme, host, path }),
            _ if !is_name(host) => Err("must name a bucket; its server belongs in remote.storage.endpoint"),
            _ if !path.is_empty() && path.split('/').any(is_odd) => Err("has //, . or .. in its prefix"),
            _ => Ok(Self { scheme, host, path }),
        }
    }
}

/// Whether `text` can be the name of a bucket, a host or a region.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn names_server(text: &str) -> bool {
    UriAbsoluteStr::new(text).ok().and_then(UriAbsoluteStr::authority_components).is_some_and(|server| {
        let has_host = is_name(server.host()) || server.host().starts_with('[');
        has_host && server.port().is_none_or(|port| port.parse::<u16>().is_ok())
    })
}
