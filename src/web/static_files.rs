//! The files of the web UI, which are part of the program.

use axum::Router;
use axum::http::header;
use axum::routing::get;

macro_rules! files {
    ($($name:literal,)+) => {
        &[$(($name, include_str!(concat!("files/", $name))),)+]
    };
}

const INDEX: &str = include_str!("files/index.html");

/// Names and contents.
const FILES: &[(&str, &str)] = files![
    "access.js",
    "account.js",
    "actions.js",
    "address.js",
    "api.js",
    "clients.js",
    "destructive.js",
    "dom.js",
    "format.js",
    "groups.js",
    "history.js",
    "icon.svg",
    "limits.js",
    "main.js",
    "overview.js",
    "partitions.js",
    "plot.js",
    "record.js",
    "record-search.js",
    "record-table.js",
    "records.js",
    "settings.js",
    "standstills.js",
    "style.css",
    "table.js",
    "topic.js",
    "topics.js",
    "uplot/LICENSE",
    "uplot/uPlot.iife.min.js",
    "uplot/uPlot.min.css",
];

pub fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let file = |name: &str, text: &'static str| {
        let headers = [(header::CONTENT_TYPE, content_type(name))];
        get(move || std::future::ready((headers, text)))
    };
    let index = Router::new().route("/", file("index.html", INDEX));
    FILES.iter().fold(index, |routes, (name, text)| routes.route(&format!("/page/{name}"), file(name, text)))
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_small_without_compression() {
        assert!(INDEX.len() + FILES.iter().map(|(_, text)| text.len()).sum::<usize>() < 200_000);
    }
}
