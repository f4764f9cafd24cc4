//! The tables of the manual that repeat the code. Each stands between two marks in its page, and
//! `KETCD_BLESS=1` writes it again.

mod alerts;
mod comments;
mod metrics;
mod settings;

use harness::client::connect;
use harness::manual::Page;
use harness::{Broker, block_on, repository};
use ketcd::client::messages::ApiVersionsRequest;
use ketcd::client::reports::{ProblemKind, Severity};
use ketcd::protocol::apis;

use self::comments::{Commented, variants};

const REPORTS: &str = "src/client/reports/problems.rs";
const END: &str = "<!-- end of the generated part -->";

fn read(path: &str) -> String {
    std::fs::read_to_string(repository(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Compares the part `name` of a page with what the code says.
#[track_caller]
fn assert_generated(page: &str, name: &str, generated: &str) {
    // Several tests write parts of the same page.
    static PAGES: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _alone = PAGES.lock();

    let text = read(page);
    let mark = format!("<!-- generated from the code: {name} -->");
    let (before, rest) = text.split_once(&mark).unwrap_or_else(|| panic!("{page} lacks {mark}"));
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("{page} lacks {END}"));
    let wanted = format!("{before}{mark}\n\n{generated}\n{END}{after}");

    if std::env::var_os("KETCD_BLESS").is_some() {
        std::fs::write(repository(page), wanted).unwrap();
    } else {
        assert!(
            text == wanted,
            "{page} is outdated: KETCD_BLESS=1 cargo test --test integration docs::references"
        );
    }
}

fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", titles.join(" | "), "---|".repeat(N));
    for row in rows {
        text += &format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    text
}

/// Text that was not written as Markdown, such as `<name>` or `__consumer_offsets`, is shown as it is.
fn plain(text: &str) -> String {
    let outside_of_code = |part: &str| {
        part.replace('<', "&lt;").replace('*', "\\*").replace("__", "\\_\\_").replace('$', "\\$")
    };
    let parts = text.split('`').enumerate();
    let parts =
        parts.map(|(index, part)| if index % 2 == 0 { outside_of_code(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Turns `docs/PAGE#HEADING` into a link with the title of that section, for a page in `docs/`.
fn link_to_section(target: &str) -> String {
    let (page, heading) = target.split_once('#').unwrap();
    let headings = Page::read(page).headings;
    let title = headings.get(heading).unwrap_or_else(|| panic!("there is no {target}"));
    format!("[{title}]({})", target.trim_start_matches("docs/"))
}

fn health_table(severity: Severity) -> String {
    let variants = variants(&read(REPORTS), "ProblemKind");
    assert_eq!(variants.len(), ProblemKind::ALL.len());

    let row = |(variant, kind): (&Commented, ProblemKind)| {
        [format!("`{kind}`"), variant.comment.clone(), link_to_section(kind.repair())]
    };
    let kinds = variants.iter().zip(ProblemKind::ALL).filter(|(_, kind)| kind.severity() == severity);
    let mut rows: Vec<_> = kinds.map(row).collect();
    rows.sort();
    table(["kind", "meaning", "repair"], rows)
}

#[test]
fn each_kind_of_problem_and_warning_is_listed_with_its_repair() {
    assert_generated("docs/health.md", "problems", &health_table(Severity::Failure));
    assert_generated("docs/health.md", "warnings", &health_table(Severity::Warning));
}

#[test]
fn each_exit_code_is_listed() {
    let row = |exit: Commented| {
        let (_, code) = exit.line.trim_end_matches(',').split_once(" = ").unwrap();
        [code.to_owned(), exit.comment]
    };
    let rows = variants(&read("src/cli/exit.rs"), "Exit").into_iter().map(row);
    assert_generated("docs/commands.md", "exit codes", &table(["code", "meaning"], rows));
}

#[test]
fn each_api_that_a_broker_advertises_is_listed_with_its_versions() {
    let broker = Broker::start_ephemeral(&[]);
    let mut advertised = block_on(async {
        let mut connection = connect(&broker.bootstrap()).await;
        connection.call_at(&ApiVersionsRequest::default(), 0).await.unwrap().api_keys
    });
    advertised.sort_by_key(|api| api.api_key);

    let rows = advertised.iter().map(|api| {
        let versions = if api.min_version == api.max_version {
            api.min_version.to_string()
        } else {
            format!("{} to {}", api.min_version, api.max_version)
        };
        [api.api_key.to_string(), apis::name(api.api_key).to_owned(), versions]
    });
    assert_generated("docs/compatibility.md", "API versions", &table(["key", "API", "versions"], rows));
}
