//! Source rules that neither the compiler nor clippy checks. Each check has a test with a snippet that breaks
//! it.
//!
//! - **Circles**: folders that lie side by side do not import each other.
//! - **Restricted names**: some crates and functions may be used in certain modules only. Tests are exempt.
//!   Clippy's `disallowed_methods` (`.clippy.toml`) has the rules that also hold for tests: it has one switch
//!   for all its entries, so an owner would be free of them all.
//! - **Words**: no unfinished code.
//! - **Sizes**: a line has at most 110 columns, a file at most 700 lines, and a folder few files.
//! - **Methods**: the largest number of methods that a type has, in all its files, does not rise.
//! - **Tree**: no path repeats a name, and `src/ARCHITECTURE.md` describes every crate.
//! - **Rules**: every rule that a comment cites exists in `src/RULES.md`, and each of those is tested.
//! - **Handlers**: the file of every API is registered.
#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::disallowed_methods)]

mod circles;
mod methods;
mod promises;
mod rules;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use source::{Source, read_tree, test_modules};

/// Crates and functions that only their owners may use.
struct AccessRule {
    /// Names and paths that are restricted.
    names: &'static [&'static str],
    /// Prefixes of the paths below `src/` that may use them.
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
        owners: &["base/telemetry/", "base/log_macros.rs"],
        instead: "log with the macros of ketcd_base, whose targets begin with ketcd::",
    },
    AccessRule {
        names: &["tokio::spawn", "tokio::task::spawn", "tokio::task::spawn_blocking"],
        owners: &["base/types/task.rs"],
        instead: "use types::task, with which tokio's code is compiled once",
    },
    AccessRule {
        names: &["remove_file", "remove_directory", "keep_start", "set_size", "write_zeros"],
        owners: &[
            "base/sys/",
            "log/log_dir/gate.rs",
            // Sizes the file of the active segment, after its records.
            "log/segment/active_file.rs",
            // These remove only what `ketcd adopt` and `ketcd export-kraft` have written.
            "adoption/",
            "log/manager/start.rs",
        ],
        instead: "records are removed only through log_dir::gate (rule S14)",
    },
    AccessRule { names: &["reqwest"], owners: &["security/http.rs"], instead: "use security::http" },
    AccessRule { names: &["memmap2"], owners: &["base/sys/"], instead: "map through sys" },
    AccessRule {
        names: &["std::fs", "tokio::fs", "rustix::fs"],
        // telemetry/process.rs reads /proc only.
        owners: &["base/sys/", "base/telemetry/process.rs"],
        instead: "use the file functions of sys",
    },
    AccessRule {
        names: &["clock_gettime", "Uuid::new_v4", "Uuid::now_v7", "getrandom"],
        owners: &["base/types/"],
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
            "base/sys/socket.rs",
            // A pair of Unix sockets is the pipe to a child process.
            "base/sys/group_signals.rs",
            "base/net/",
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
        owners: &["base/net/"],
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

/// The most columns of a line, as in `.rustfmt.toml`.
const WIDTH_MAX: usize = 110;

/// The most lines of a file.
const LINES_MAX: usize = 700;

/// The most Rust files in a folder of `src/`, beside its `mod.rs` or `lib.rs`. The files of the APIs in
/// `handlers` are a list, and may be more.
const FILES_MAX: usize = 16;

/// Restricted names that `source` uses without being an owner.
fn access_broken(source: &Source) -> Vec<String> {
    let Some(inside) = source.path.strip_prefix("src/") else { return Vec::new() };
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

/// Lines that are too wide. rustfmt does not wrap comments, and silently skips a whole expression that has a
/// string which does not fit.
fn width_broken(source: &Source) -> Vec<String> {
    let is_too_wide = |line: &str| line.chars().count() > WIDTH_MAX && !is_row_of_table(line);
    let wide = (1..).zip(source.text().lines()).filter(|(_, line)| is_too_wide(line));
    wide.map(|(line, _)| format!("{}:{line}: wrap this line at {WIDTH_MAX} columns", source.path)).collect()
}

/// Markdown has no way to continue a row on the next line.
fn is_row_of_table(line: &str) -> bool {
    ["//! |", "/// |"].iter().any(|start| line.trim_start().starts_with(start))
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
        source.is_test_file =
            source.is_under("src/sim") || tests.iter().any(|module| source.is_under(module));
    }
    sources
}

fn assert_tidy(broken: Vec<String>) {
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn architecture_describes_every_crate() {
    let architecture = std::fs::read_to_string(source::repository("src/ARCHITECTURE.md")).unwrap();
    let roots =
        all_sources().iter().filter_map(|source| source.path.strip_prefix("src/")?.strip_suffix("/lib.rs"));
    let crates: Vec<&str> = roots.collect();
    assert!(crates.contains(&"log"), "the crates were not found");

    let missing = crates.into_iter().filter(|name| !architecture.contains(&format!("\n**`{name}`** ")));
    assert_tidy(missing.map(|name| format!("src/ARCHITECTURE.md has no paragraph about {name}")).collect());
}

#[test]
fn loggers_are_the_crates_that_log_and_some_of_their_modules() {
    const LIST: &str = "src/base/telemetry/loggers.rs";
    let sources = || all_sources().iter().filter(|source| !source.is_test_file);
    let list = sources().find(|source| source.path == LIST).unwrap().text();
    let loggers: BTreeSet<&str> =
        list.lines().filter_map(|line| line.strip_prefix("    \"ketcd::")?.strip_suffix("\",")).collect();

    let logs = |source: &&Source| {
        let mut words = source.text().split([' ', ':', '(']);
        words.any(|word| ["error!", "warn!", "info!", "debug!"].contains(&word))
    };
    let target = |source: &Source| Some(source.module().join("/").strip_prefix("src/")?.replace("base/", ""));
    // `log_macros.rs` gives the lines of this module their released target.
    let released = |target: String| target.replace("log/manager", "log/dirs");
    let targets: Vec<String> = sources().filter(logs).filter_map(target).map(released).collect();
    let has =
        |logger: &str, target: &str| format!("{target}/").starts_with(&(logger.replace("::", "/") + "/"));

    let unused = loggers.iter().filter(|logger| !targets.iter().any(|target| has(logger, target)));
    assert_tidy(unused.map(|logger| format!("{LIST}: ketcd::{logger} has no log lines")).collect());

    // The lines of `telemetry` are about the log itself.
    let missing = targets.iter().filter(|target| !has("telemetry", target));
    let missing = missing.filter(|target| !loggers.iter().any(|logger| has(logger, target)));
    assert_tidy(missing.map(|target| format!("{LIST}: no logger has the lines of {target}")).collect());
}

#[test]
fn no_path_repeats_a_name() {
    let repeats = |source: &&Source| {
        let names = source.module();
        source.path.starts_with("src/") && BTreeSet::from_iter(&names).len() < names.len()
    };
    assert!(repeats(&&snippet("src/operations/client/operations.rs", "")));
    assert_tidy(all_sources().iter().filter(repeats).map(|source| source.path.clone()).collect());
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
    assert_eq!(circles::broken(&sources("use crate::{a::A, error::E};")).len(), 3);
    assert_tidy(circles::broken(&sources("#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}")));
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
fn lines_have_at_most_110_columns() {
    assert_tidy(all_sources().iter().flat_map(width_broken).collect());
}

#[test]
fn width_check_finds_comments_and_strings_but_not_tables() {
    let words = "ä ".repeat(WIDTH_MAX / 2);
    let broken = |text: String| width_broken(&snippet("src/log/x.rs", &text)).len();

    assert_eq!(broken(format!("// {words}")), 1);
    assert_eq!(broken(format!("f(\"{words}\");")), 1);
    assert_eq!(broken(format!("    /// | {words} |")), 0);
    assert_eq!(broken(words), 0);
}

#[test]
fn folders_have_few_files() {
    let files = all_sources().iter().filter_map(|source| source.path.strip_prefix("src/")?.rsplit_once('/'));
    let mut counts = BTreeMap::<&str, usize>::new();
    for (folder, _) in
        files.filter(|(folder, file)| *folder != "handlers" && !["mod.rs", "lib.rs"].contains(file))
    {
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
    let registry = "pub static REGISTRY: &[Endpoint] = &[\n    endpoint::<produce::Produce>(),\n    \
         endpoint::<EndTxnRequest>(),\n    // endpoint::<MetadataRequest>(),\n];";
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
