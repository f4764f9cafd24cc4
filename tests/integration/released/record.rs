//! Writes the folder of a release with the program of that release.

use std::path::Path;

use super::release::{COMMANDS, DATA, Feature, Release};
use super::{bucket, groups, interface, metadata, records, security, settings, transactions};

/// These files are never removed from the repository, so they must be small.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The released program is the broker. The commands that fill it are those of the current program, because
/// they only send requests.
async fn write_data(release: &Release, program: &Path) {
    let mut broker = release.broker(harness::directory());
    broker.set_program(program);
    broker.add_settings(&["log.cleaner.backoff.ms=100"]);
    broker.start();
    records::write(&broker).await;
    records::write_compacted(&broker);
    records::write_idempotent(&broker).await;
    groups::write_offsets(&broker);
    settings::write(&broker);
    if release.has(Feature::Security) {
        security::write(&broker);
    }
    if release.has(Feature::ShareGroups) {
        groups::write_share_group(&broker).await;
    }
    if release.has(Feature::Undelete) {
        metadata::write_deleted_topic(&broker);
    }
    if release.has(Feature::Transactions) {
        transactions::write(&broker).await;
    }
    assert!(broker.stop().success());
    if release.has(Feature::Transactions) {
        transactions::assert_one_is_open(broker.data());
    }
    release.pack(DATA, broker.data(), &["."]);
}

async fn record(release: &Release, program: &Path) {
    std::fs::create_dir_all(release.folder()).unwrap();
    interface::commands(program).write(&release.file(COMMANDS));
    write_data(release, program).await;
    if release.has(Feature::MetadataJournal) {
        metadata::write_journal(release, program).await;
    }
    if release.has(Feature::TieredStorage) {
        bucket::write(release, program).await;
    }
    interface::write_answers(release, program).await;
}

/// With the variables of `make record-release`, it first writes the files of that release.
#[tokio::test]
async fn files_of_every_release_are_small() {
    if let Ok(version) = std::env::var("KETCD_RECORD_RELEASE") {
        let program = std::env::var("KETCD_EARLIER").expect("KETCD_EARLIER names the program of the release");
        record(&Release::new(&version), Path::new(&program)).await;
    }
    for release in Release::all() {
        for file in std::fs::read_dir(release.folder()).unwrap().map(Result::unwrap) {
            let bytes = file.metadata().unwrap().len();
            assert!(bytes <= FILE_BYTES_MAX, "{} has {bytes} bytes", file.path().display());
        }
    }
}
