//! Source rules that neither the compiler nor clippy checks. Each check has a test with a snippet that breaks it.
//!
//! - **Layers**: a file uses only modules of lower layers, or its own module (`src/ARCHITECTURE.md`).
//! - **Circles**: folders that lie side by side do not import each other.
//! - **Restricted names**: some crates and functions may be used in certain modules only. Tests are exempt. Clippy's `disallowed_methods`
//!   (`.clippy.toml`) has the rules that also hold for tests: it has one switch for all its entries, so an owner would be free of them all.
//! - **Words**: no unfinished code.
//! - **Sizes**: a file has at most 700 lines, and a folder few files.
//! - **Rules**: every rule that a comment cites exists in `src/base/types/rules.rs`, and each of those is tested.
//! - **Handlers**: the file of every API is registered.
#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::disallowed_methods)]

mod circles;
mod promises;
mod rules;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use source::{Source, read_tree, test_modules};

/// The layer of each module.
const LAYERS: &[(&str, u8)] = &[
    ("sys", 0),
    ("net", 0),
    ("types", 0),
    ("telemetry", 1),
    ("security", 1),
    ("config", 2),
    ("protocol", 2),
    ("embedded_etcd", 2),
    ("schemas", 2),
    ("log", 3),
    ("metadata", 3),
    ("client", 3),
    ("tier", 4),
    ("resources", 5),
    ("replication", 5),
    ("coordinator", 5),
    ("controller", 5),
    ("migration", 5),
    ("broker", 6),
    ("handlers", 7),
    ("server", 8),
    ("admin", 8),
    ("node", 9),
    ("records", 9),
    ("perf", 9),
    ("web", 10),
    ("cli", 11),
    ("sim", 12),
];

/// Crates and functions that only their owners may use.
struct AccessRule {
    /// Names and paths that are restricted.
    names: &'static [&'static str],
    /// Prefixes of the paths inside a crate that may use them.
    owners: &'static [&'static str],
    /// What to use instead; part of the error message.
    instead: &'static str,
}

const ACCESS_RULES: &[AccessRule] = &[
    AccessRule {
        names: &["etcd_client"],
        owners: &["metadata/", "embedded_etcd/"],
        instead: "use the Metadata handle",
    },
    AccessRule {
        names: &["kafka_protocol::messages"],
        owners: &["handlers/", "client/", "protocol/codec/response_fields.rs"],
        instead: "only handlers use wire types: take plain arguments",
    },
    AccessRule {
        names: &["object_store"],
        owners: &["tier/"],
        instead: "use tier::Store, whose calls have deadlines",
    },
    AccessRule {
        names: &["tracing"],
        owners: &["telemetry/", "log_macros.rs"],
        instead: "log with the macros of ketcd_base, whose targets begin with ketcd::",
    },
    AccessRule {
        names: &["tokio::spawn", "tokio::task::spawn", "tokio::task::spawn_blocking"],
        owners: &["types/task.rs"],
        instead: "use types::task, with which tokio's code is compiled once",
    },
    AccessRule {
        names: &["remove_file", "remove_directory", "keep_start", "set_size", "write_zeros"],
        owners: &[
            "sys/",
            "log/log_dir/gate.rs",
            // Sizes the file of the active segment, after its records.
            "log/segment/extension.rs",
            // These remove only what `ketcd adopt` and `ketcd export-kraft` have written.
            "log/dirs/start.rs",
            "cli/adopt/",
        ],
        instead: "records are removed only through log_dir::gate (rule S14)",
    },
    AccessRule { names: &["reqwest"], owners: &["security/http.rs"], instead: "use security::http" },
    AccessRule { names: &["memmap2"], owners: &["sys/"], instead: "map through sys" },
    AccessRule {
        names: &["std::fs", "tokio::fs", "rustix::fs"],
        // telemetry/process.rs reads /proc only.
        owners: &["sys/", "telemetry/process.rs"],
        instead: "use the file functions of sys",
    },
    AccessRule {
        names: &["clock_gettime", "Uuid::new_v4", "Uuid::now_v7", "getrandom"],
        owners: &["types/"],
        instead: "use types::clock and types::random",
    },
    AccessRule {
        names: &[
            "tokio::net",
            "std::net::TcpListener",
            "std::net::TcpStream",
            "std::net::UdpSocket",
            "socket2",
        ],
        owners: &[
            "server/",
            "node/",
            // Shuts down the connections of threads that are blocked.
            "sys/socket.rs",
            // A pair of Unix sockets is the pipe to a child process.
            "sys/group_signals.rs",
            "net/",
            // Encrypts connections that the server and `net` have opened.
            "security/stream.rs",
            "security/client.rs",
            "embedded_etcd/",
            // Measures this machine's loopback without a broker.
            "perf/",
        ],
        instead: "only the server, net and the embedded etcd open sockets",
    },
    AccessRule {
        names: &["TcpStream::connect", "lookup_host", "Client::connect"],
        owners: &["net/"],
        instead: "connect through net, which copes with slow name servers and with several addresses",
    },
];

/// Words in comments that mark unfinished work.
const COMMENT_WORDS: &[&str] = &["TODO", "FIXME", "XXX", "HACK"];

/// Code that marks unfinished work.
const CODE_WORDS: &[&str] = &["#[ignore"];

/// Fields of log lines whose `Debug` format is not Rust code: times, and lists of numbers or ids.
const DEBUG_FIELDS: &[&str] = &["elapsed", "partitions", "directories"];

/// What only the harness of the tests may do, and what a test uses instead.
const HARNESS_ONLY: &[(&str, &str)] = &[
    ("thread::sleep", "wait with harness::eventually"),
    ("time::sleep", "wait with harness::eventually"),
    ("sleep_until", "wait with harness::eventually"),
];

/// The most lines of a file.
const LINES_MAX: usize = 700;

/// The most Rust files in a folder of `src/`, beside its `mod.rs`. The files of the APIs in `handlers` are a list, and may be more.
const FILES_MAX: usize = 16;

/// The top module of a file; `None` for the files at the root of a crate, which may use every module.
fn module_of(source: &Source) -> Option<&str> {
    let (module, _) = source.path_in_crate()?.split_once('/')?;
    Some(module)
}

fn layer(module: &str) -> Option<u8> {
    LAYERS.iter().find(|(name, _)| *name == module).map(|(_, layer)| *layer)
}

/// Modules that `source` uses although they are not in a lower layer.
fn layers_broken(source: &Source) -> Vec<String> {
    let Some(own) = module_of(source) else { return Vec::new() };
    let Some(own_layer) = layer(own) else {
        return vec![format!("{}: module {own:?} has no layer: add it to LAYERS in tests/tidy", source.path)];
    };
    let mut broken = Vec::new();
    for (line, named) in source.modules_named() {
        if let Some(layer) = layer(&named)
            && named != own
            && layer >= own_layer
        {
            broken.push(format!(
                "{}:{line}: {own} (layer {own_layer}) uses {named} (layer {layer})",
                source.path
            ));
        }
    }
    broken
}

/// Restricted names that `source` uses without being an owner.
fn access_broken(source: &Source) -> Vec<String> {
    let Some(below_src) = source.path.strip_prefix("src/") else { return Vec::new() };
    let inside = source.path_in_crate().unwrap_or(below_src);
    let mut broken = Vec::new();
    for rule in ACCESS_RULES {
        if rule.owners.iter().any(|owner| inside.starts_with(owner)) {
            continue;
        }
        for name in rule.names {
            for line in source.code_lines_with(name) {
                broken.push(format!("{}:{line}: {name} is not for this file: {}", source.path, rule.instead));
            }
        }
    }
    broken
}

/// What a test does itself although the harness has it.
fn harness_broken(source: &Source) -> Vec<String> {
    let is_test = source.path.starts_with("tests/") || source.path.starts_with("src/sim/");
    let is_harness = source.path.starts_with("tests/harness/") || source.path.starts_with("tests/support/");
    if !is_test || is_harness {
        return Vec::new();
    }
    let uses = HARNESS_ONLY.iter().flat_map(|(name, instead)| {
        let lines = source.all_code_lines_with(name).into_iter();
        lines.map(move |line| format!("{}:{line}: {name} is not for tests: {instead}", source.path))
    });
    uses.collect()
}

fn words_broken(source: &Source) -> Vec<String> {
    let mut broken = Vec::new();
    for word in COMMENT_WORDS {
        for line in source.comment_lines_with(word) {
            broken.push(format!("{}:{line}: a comment contains {word:?}", source.path));
        }
    }
    for word in CODE_WORDS {
        for line in source.all_code_lines_with(word) {
            broken.push(format!("{}:{line}: {word} marks unfinished code", source.path));
        }
    }
    broken
}

/// An async closure where an `FnMut` is wanted can crash an incremental build (rust-lang/rust#154857).
fn async_closures_broken(source: &Source) -> Vec<String> {
    let adapters = ["map", "filter", "filter_map", "flat_map", "then", "for_each"];
    let lines = adapters.iter().flat_map(|adapter| source.all_code_lines_with(&format!(".{adapter}(async")));
    lines
        .map(|line| format!("{}:{line}: write |x| async {{ .. }} instead of an async closure", source.path))
        .collect()
}

/// Log lines for operators that print Rust values.
fn log_lines_broken(source: &Source) -> Vec<String> {
    let fields = source.debug_fields().into_iter().filter(|(_, name)| !DEBUG_FIELDS.contains(name));
    let error = |(line, name)| format!("{}:{line}: ?{name} logs a Rust value: use Display", source.path);
    fields.map(error).collect()
}

fn size_broken(source: &Source) -> Option<String> {
    let lines = source.lines();
    (lines > LINES_MAX)
        .then(|| format!("{}: {lines} lines: split it by concept (at most {LINES_MAX})", source.path))
}

/// Handlers that are not registered. Returns nothing if there is no registry.
fn handlers_broken(sources: &[Source]) -> Vec<String> {
    let handlers: Vec<&Source> =
        sources.iter().filter(|source| source.path.starts_with("src/handlers/")).collect();
    let registered: BTreeSet<String> =
        handlers.iter().flat_map(|source| source.generic_arguments_of("endpoint")).collect();
    if registered.is_empty() {
        return Vec::new();
    }
    let mut broken = Vec::new();
    for source in handlers.iter().filter(|source| !source.is_test_file) {
        let apis = ["Api", "AsyncApi", "RawApi"].map(|name| source.implementors_of(name));
        for api in apis.into_iter().flatten().filter(|api| !registered.contains(api)) {
            broken.push(format!("{}: no endpoint::<{api}>() in the registry", source.path));
        }
    }
    broken
}

fn all_sources() -> &'static [Source] {
    static ALL: LazyLock<Vec<Source>> = LazyLock::new(read_sources);
    &ALL
}

fn read_sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for folder in ["src", "tests", "benches"] {
        sources.extend(read_tree(folder));
    }
    let tests = test_modules(&sources);
    for source in &mut sources {
        source.is_test_file = tests.iter().any(|module| source.is_under(module));
    }
    sources
}

fn assert_tidy(broken: Vec<String>) {
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn files_use_only_modules_of_lower_layers() {
    let sources = all_sources();
    assert!(sources.len() > 20, "the sources were not found");
    assert_tidy(sources.iter().flat_map(layers_broken).collect());
}

#[test]
fn folders_do_not_import_each_other() {
    assert_tidy(circles::broken(all_sources()));
}

#[test]
fn circles_check_finds_a_circle_through_a_third_folder() {
    let sources = |last: &str| {
        [
            snippet("src/log/a/mod.rs", "use super::b::B;"),
            snippet("src/log/b/mod.rs", ""),
            snippet("src/log/b/file.rs", "use super::super::c::C;"),
            snippet("src/log/c/mod.rs", last),
        ]
    };
    assert_eq!(circles::broken(&sources("use crate::log::{a::A, error::E};")).len(), 3);
    assert_tidy(circles::broken(&sources("#[cfg(test)]\nmod tests {\n    use crate::log::a::A;\n}")));
}

#[test]
fn restricted_names_are_used_by_their_owners_only() {
    let sources = all_sources();
    assert_tidy(sources.iter().filter(|source| !source.is_test_file).flat_map(access_broken).collect());
}

#[test]
fn adapters_get_no_async_closures() {
    assert_eq!(async_closures_broken(&snippet("src/x.rs", "fn f() { s.filter_map(async |x| x); }")).len(), 1);
    assert_tidy(all_sources().iter().flat_map(async_closures_broken).collect());
}

#[test]
fn tests_leave_waiting_to_the_harness() {
    assert_tidy(all_sources().iter().flat_map(harness_broken).collect());
}

#[test]
fn sources_have_no_unfinished_code() {
    let sources = all_sources();
    assert_tidy(
        sources.iter().filter(|s| !s.path.starts_with("tests/tidy")).flat_map(words_broken).collect(),
    );
}

#[test]
fn log_lines_for_operators_have_no_rust_values() {
    let sources = all_sources();
    let product = sources.iter().filter(|source| source.path.starts_with("src/") && !source.is_test_file);
    assert_tidy(product.flat_map(log_lines_broken).collect());
}

#[test]
fn files_have_at_most_700_lines() {
    assert_tidy(all_sources().iter().filter_map(size_broken).collect());
}

#[test]
fn folders_have_few_files() {
    let files = all_sources().iter().filter_map(|source| source.path_in_crate()?.rsplit_once('/'));
    let mut counts = BTreeMap::<&str, usize>::new();
    for (folder, _) in files.filter(|(folder, file)| *folder != "handlers" && *file != "mod.rs") {
        *counts.entry(folder).or_default() += 1;
    }
    counts.retain(|_, count| *count > FILES_MAX);
    assert_eq!(counts, BTreeMap::new(), "split these folders by subject");
}

#[test]
fn modules_are_where_their_names_say() {
    let is_elsewhere = |source: &&Source| {
        !source.all_code_lines_with("#[path").is_empty()
            || (source.path.starts_with("src/") && source.path.ends_with("_tests.rs"))
    };
    assert_tidy(all_sources().iter().filter(is_elsewhere).map(|source| source.path.clone()).collect());
}

#[test]
fn every_rule_is_listed_cited_and_tested() {
    assert_tidy(rules::broken(all_sources()));
}

#[test]
fn every_cited_scenario_is_listed() {
    assert_tidy(rules::unknown_scenarios(all_sources()));
}

#[test]
fn every_handler_is_registered() {
    assert_tidy(handlers_broken(all_sources()));
}

fn snippet(path: &str, text: &str) -> Source {
    Source::new(path.to_owned(), text.to_owned())
}

#[test]
fn layers_check_finds_every_form_of_use() {
    for text in [
        "use crate::broker::Broker;",
        "fn f() { crate::broker::x() }",
        "use crate::{types::Offset, broker::{A, B}};",
        "use super::super::broker::Broker;",
        "pub use crate::{\n    types,\n    broker as b,\n};",
        "#[cfg(test)]\nmod tests {\n    use crate::broker::Broker;\n}",
        "use ketcd::broker::Broker;",
        "use ketcd_service::broker::Broker;",
    ] {
        assert_eq!(layers_broken(&snippet("src/log/append.rs", text)).len(), 1, "{text}");
    }
}

#[test]
fn layers_check_accepts_lower_layers_own_module_comments_and_strings() {
    for text in [
        "use crate::types::Offset; use crate::sys::map;",
        "use crate::log::segment; use super::segment; use super::super::log::x;",
        "// see crate::broker::Broker\n/// [`crate::broker`]\nconst A: &str = \"crate::broker::Broker\";",
        "const A: &str = r#\"use crate::broker::B; \" \"#; /* crate::broker::x /* nested */ crate::broker */",
        "const Q: char = '\"'; const B: &[u8] = b\"crate::broker\"; fn f<'a>(x: &'a str) {}",
    ] {
        assert_eq!(layers_broken(&snippet("src/log/append.rs", text)), Vec::<String>::new(), "{text}");
    }
    assert!(layers_broken(&snippet("src/cli/dev.rs", "use crate::server::Server;")).is_empty());
    assert!(layers_broken(&snippet("src/main.rs", "use ketcd::cli;")).is_empty());
    assert_eq!(layers_broken(&snippet("src/metadata/x.rs", "use crate::log::Log;")).len(), 1);
    assert_eq!(layers_broken(&snippet("src/base/attic/x.rs", "")).len(), 1);
}

#[test]
fn access_check_finds_every_restricted_name() {
    for text in [
        "use etcd_client::Client;",
        "use kafka_protocol::messages::FetchRequest;",
        "use kafka_protocol::{messages::FetchRequest, protocol::Decodable};",
        "use memmap2::Mmap;",
        "use tracing::info;",
        "fn f() { tokio::spawn(g()); }",
        "use std::fs;",
        "use std::{fs, io};",
        "use std::{\n    io,\n    fs::File,\n};",
        "fn f() { tokio::fs::read(p) }",
        "Uuid::new_v4()",
        "use tokio::net::TcpStream;",
        "use std::net::{SocketAddr, TcpListener};",
    ] {
        assert_eq!(access_broken(&snippet("src/broker/x.rs", text)).len(), 1, "{text}");
        assert_eq!(access_broken(&snippet("src/main.rs", text)).len(), 1, "{text}");
    }
}

#[test]
fn access_check_accepts_owners_tests_comments_and_strings() {
    for (path, text) in [
        ("src/metadata/txn.rs", "use etcd_client::Txn;"),
        ("src/handlers/fetch.rs", "use kafka_protocol::messages::FetchRequest;"),
        ("src/base/sys/map.rs", "use memmap2::Mmap; fn f() { unsafe { g() } } use std::fs::File;"),
        ("src/base/types/random.rs", "Uuid::new_v4()"),
        ("src/server/x.rs", "use tokio::net::TcpStream;"),
        (
            "src/broker/x.rs",
            "#![deny(unsafe_code)] // unsafe\nconst A: &str = \"unsafe\"; use std::net::SocketAddr;",
        ),
        (
            "src/broker/x.rs",
            "fn f() {}\n#[cfg(test)]\nmod tests {\n    use std::fs;\n    fn g() { Instant::now(); }\n}\n",
        ),
        ("src/broker/x.rs", "#[cfg(test)]\nfn only_for_tests() { std::fs::read(p); }\n"),
        ("src/broker/x.rs", "use std::fsync_like; use std::{fmt, io}; let fs = 1;"),
        ("tests/integration/broker/x.rs", "use std::fs;"),
    ] {
        assert_eq!(access_broken(&snippet(path, text)), Vec::<String>::new(), "{text}");
    }
    let after = "#[cfg(test)]\nmod tests { fn f() { g(\"}\") } }\nuse std::fs;";
    assert_eq!(access_broken(&snippet("src/broker/x.rs", after)).len(), 1);
}

#[test]
fn test_modules_are_found_by_their_declarations() {
    let parent = snippet("src/log/append.rs", "#[cfg(test)]\nmod model;\nmod real;");
    let module = snippet("src/log/mod.rs", "#[cfg(test)] mod crash;");
    let tests = test_modules(&[parent, module]);
    assert!(snippet("src/log/append/model.rs", "").is_under(&tests[0]));
    assert!(!snippet("src/log/append/real.rs", "").is_under(&tests[0]));
    assert!(snippet("src/log/crash.rs", "").is_under(&tests[1]));
    assert!(snippet("src/log/crash/steps.rs", "").is_under(&tests[1]));
}

#[test]
fn harness_check_finds_sleeps_outside_of_the_harness() {
    for text in ["fn f() { std::thread::sleep(d) }", "use tokio::time::sleep;"] {
        assert_eq!(harness_broken(&snippet("tests/integration/broker/x.rs", text)).len(), 1, "{text}");
        assert_eq!(harness_broken(&snippet("tests/harness/src/x.rs", text)), [""; 0], "{text}");
    }
}

#[test]
fn words_check_finds_unfinished_code() {
    for (path, text) in [
        ("src/log/x.rs", "// TODO later"),
        ("src/log/x.rs", "/* FIXME */"),
        ("tests/integration/broker/x.rs", "#[ignore]\n#[test]\nfn f() {}"),
        ("tests/integration/broker/x.rs", "#[ignore = \"slow\"]\n#[test]\nfn f() {}"),
    ] {
        assert_eq!(words_broken(&snippet(path, text)).len(), 1, "{text}");
    }
    for text in ["const A: &str = \"TODO\";", "// XXXL, todos"] {
        assert!(words_broken(&snippet("src/log/x.rs", text)).is_empty(), "{text}");
    }
}

#[test]
fn log_lines_check_finds_debug_fields() {
    for text in [
        "info!(?kind, \"x\");",
        "tracing::warn!(a, partition = ?name, \"x\");",
        "debug!(?kind); error!(\n    ?kind,\n);",
    ] {
        assert_eq!(log_lines_broken(&snippet("src/log/x.rs", text)).len(), 1, "{text}");
    }
    for text in
        ["info!(?elapsed, %kind)", "warn!(\"x\"); debug!(?kind)", "info!(kind = f()?); fn g<T: ?Sized>() {}"]
    {
        assert!(log_lines_broken(&snippet("src/log/x.rs", text)).is_empty(), "{text}");
    }
}

#[test]
fn size_check_counts_lines() {
    assert!(size_broken(&snippet("src/log/x.rs", &"x\n".repeat(LINES_MAX))).is_none());
    assert!(size_broken(&snippet("src/log/x.rs", &"x\n".repeat(LINES_MAX + 1))).is_some());
}

#[test]
fn handlers_check_finds_unregistered_file() {
    let registry = "pub static REGISTRY: &[Endpoint] = &[\n    endpoint::<produce::Produce>(),\n    endpoint::<EndTxnRequest>(),\n    // endpoint::<MetadataRequest>(),\n];";
    let sources = [
        snippet("src/handlers/mod.rs", registry),
        snippet("src/handlers/produce.rs", "impl RawApi for Produce {}"),
        snippet("src/handlers/end_txn.rs", "impl Api for EndTxnRequest {}"),
        snippet("src/handlers/metadata.rs", "impl Api for MetadataRequest {}"),
        snippet("src/handlers/fetch/mod.rs", "impl RawApi for Fetch {}"),
        snippet("src/handlers/fetch/limits.rs", ""),
        snippet("src/handlers/reply.rs", ""),
    ];
    let broken = handlers_broken(&sources);
    assert_eq!(broken.len(), 2, "{broken:?}");
    assert!(broken[0].contains("metadata") && broken[1].contains("fetch"));
    assert!(
        handlers_broken(&[snippet("src/handlers/metadata.rs", "impl Api for MetadataRequest {}")]).is_empty()
    );
}
