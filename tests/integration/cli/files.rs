//! `ketcd log` on files of a partition.

use std::ops::Range;
use std::path::Path;

use harness::program::run;
use ketcd::protocol::records::batch::{ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, LOG_OVERHEAD_BYTES};
use ketcd::protocol::records::compression::Codec;
use ketcd::protocol::records::{BatchBuilder, NewRecord};
use tempfile::TempDir;

fn batch(base_offset: i64, codec: Codec) -> Vec<u8> {
    let mut builder = BatchBuilder::new().codec(codec, None).base_offset(base_offset).leader_epoch(0);
    for value in ["one", "two"] {
        let record = NewRecord {
            timestamp: 1000,
            key: Some(b"k"),
            value: Some(value.as_bytes()),
            headers: &[(b"h", None)],
        };
        builder.push(record).unwrap();
    }
    builder.build().to_vec()
}

/// A data directory with one partition of two batches.
fn data() -> TempDir {
    let data = harness::directory();
    let partition = data.path().join("orders-0");
    std::fs::create_dir(&partition).unwrap();
    let bytes = [batch(0, Codec::None), batch(2, Codec::Zstd)].concat();
    std::fs::write(partition.join("00000000000000000000.log"), bytes).unwrap();
    data
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn dump_prints_batches_and_records() {
    let data = data();
    let out = run(&["log", "dump", text(&data.path().join("orders-0")), "--records"]).ok();
    let lines: Vec<&str> = out.lines().collect();
    assert!(lines[0].starts_with("@0          offsets 0-1  records 2  "), "{out}");
    assert_eq!(lines[1], r#"  | 0 time 1000 key "k" value "one"  headers h=null"#);
    assert!(lines[3].contains("zstd"), "{out}");
    assert_eq!(lines[5], r#"  | 3 time 1000 key "k" value "two"  headers h=null"#);
}

#[test]
fn json_dump_has_one_document_per_line() {
    let data = data();
    let file = data.path().join("orders-0/00000000000000000000.log");
    let out = run(&["log", "dump", text(&file), "-o", "json", "--records"]).ok();
    let documents: Vec<serde_json::Value> =
        out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(documents.len(), 6);
    assert_eq!(documents[3]["base_offset"], 2);
    assert_eq!(documents[3]["codec"], "zstd");
    assert_eq!(documents[3]["crc_valid"], true);
    assert_eq!(
        documents[5],
        serde_json::json!({
            "offset": 3, "timestamp": 1000, "key": "k", "value": "two", "headers": [["h", null]],
        })
    );
}

/// A batch with one record in a transaction of `producer`.
fn in_transaction(offset: i64, producer: i64, attributes: i16, key: &[u8]) -> Vec<u8> {
    let builder = BatchBuilder::new().base_offset(offset).producer(producer, 0, 0);
    let mut builder = builder.attributes(ATTRIBUTE_TRANSACTIONAL | attributes);
    builder.push(NewRecord { timestamp: 1000, key: Some(key), value: Some(&[0; 6]), headers: &[] }).unwrap();
    builder.build().to_vec()
}

#[test]
fn dump_of_committed_records_leaves_out_aborted_ones_and_reports_an_open_transaction() {
    let record = |offset, producer| in_transaction(offset, producer, 0, b"k");
    let abort = |offset, producer| in_transaction(offset, producer, ATTRIBUTE_CONTROL, &[0, 0, 0, 0]);
    let commit = |offset, producer| in_transaction(offset, producer, ATTRIBUTE_CONTROL, &[0, 0, 0, 1]);
    let offsets = |lines: &str| -> Vec<_> {
        lines
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["offset"].clone())
            .collect()
    };
    let data = data();
    let partition = data.path().join("orders-0");
    let dump = ["log", "dump", text(&partition), "--committed", "-o", "json"];

    let mut interleaved = [record(4, 1), record(5, 2), abort(6, 1), record(7, 1), commit(8, 1)];
    std::fs::write(partition.join("00000000000000000004.log"), interleaved.concat()).unwrap();
    let open = run(&dump);
    assert_eq!(offsets(&open.stdout), [0, 1, 2, 3, 7]);
    assert!(open.code == 1 && open.stderr.contains("offset 5 is in a transaction"), "{}", open.stderr);

    std::fs::write(partition.join("00000000000000000009.log"), commit(9, 2)).unwrap();
    assert_eq!(offsets(&run(&dump).ok()), [0, 1, 2, 3, 5, 7]);

    // The next marker of the producer does not count for a transaction whose own is damaged.
    *interleaved[2].last_mut().unwrap() ^= 1;
    std::fs::write(partition.join("00000000000000000004.log"), interleaved.concat()).unwrap();
    let damaged = run(&dump);
    assert_eq!(offsets(&damaged.stdout), [0, 1, 2, 3, 7]);
    assert_eq!(damaged.code, 1);
}

#[test]
fn gap_before_a_marker_hides_the_end_of_a_transaction_unless_a_mirror_has_copied_it() {
    for (producer, is_committed) in [(1, false), (ketcd::types::mirror::MIRRORED_PRODUCER_BIT + 1, true)] {
        let data = data();
        let partition = data.path().join("orders-0");
        let batches = [
            in_transaction(4, producer, 0, b"k"),
            ketcd::log::format::empty::empty_batch(5, 9, -1),
            in_transaction(9, producer, ATTRIBUTE_CONTROL, &[0, 0, 0, 1]),
        ];
        std::fs::write(partition.join("00000000000000000004.log"), batches.concat()).unwrap();

        let dumped = run(&["log", "dump", text(&partition), "--committed", "-o", "json"]);

        assert_eq!(dumped.stdout.lines().count(), 4 + usize::from(is_committed));
        assert_eq!(dumped.code == 0, is_committed, "{}", dumped.stderr);
    }
}

#[test]
fn dump_of_committed_records_refuses_files_of_other_logs() {
    for other in ["orders-0/backup.log", "orders-1/00000000000000000000.log"] {
        let data = data();
        std::fs::create_dir(data.path().join("orders-1")).unwrap();
        std::fs::write(data.path().join(other), batch(0, Codec::None)).unwrap();

        let refused = run(&["log", "dump", text(data.path()), "--committed"]);
        assert!(
            refused.code == 2 && refused.stdout.is_empty() && refused.stderr.contains(other),
            "{}",
            refused.stderr
        );
    }
}

#[test]
fn dump_of_committed_records_refuses_offsets_that_go_back() {
    let data = data();
    let file = data.path().join("orders-0/00000000000000000000.log");
    std::fs::write(&file, [batch(256, Codec::None), batch(2, Codec::None)].concat()).unwrap();

    let refused = run(&["log", "dump", text(&file), "--committed"]);
    assert!(refused.code == 1 && refused.stderr.contains("offsets go back"), "{}", refused.stderr);
}

#[test]
fn zeros_before_an_intact_batch_are_damage() {
    let data = data();
    let file = data.path().join("orders-0/00000000000000000000.log");
    std::fs::write(&file, [batch(0, Codec::None), vec![0; 200], batch(4, Codec::None)].concat()).unwrap();

    for (command, flag) in [("verify", "--records"), ("dump", "--records"), ("dump", "--committed")] {
        let ended = run(&["log", command, text(&file), flag]);
        assert!(ended.code == 1 && ended.stderr.contains("follow these zeros"), "{}", ended.stderr);
    }
}

#[test]
fn verify_succeeds_for_intact_log_and_exits_with_1_for_damaged_log() {
    let data = data();
    let good = run(&["log", "verify", text(data.path()), "--records", "-o", "json"]).json();
    assert_eq!(good[0]["file"], "orders-0/00000000000000000000.log");
    assert_eq!(good[0]["records"], 4);
    assert_eq!(good[0]["problems"], serde_json::json!([]));
    let file = data.path().join("orders-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let bad = run(&["log", "verify", text(data.path())]);
    assert_eq!(bad.code, 1, "{bad:?}");
    assert!(bad.stdout.contains("2 problems"), "{bad:?}");
    assert!(bad.stderr.contains("offsets 0-1 are damaged"), "{bad:?}");
    assert!(bad.stderr.contains("orders-0/00000000000000000000.log: position 0: batch crc"), "{bad:?}");
}

#[test]
fn missing_path_exits_with_1_and_is_in_the_error() {
    let data = harness::directory();
    let missing = data.path().join("nothing");
    for command in ["dump", "verify"] {
        let ended = run(&["log", command, text(&missing)]);
        assert_eq!(ended.code, 1, "{ended:?}");
        assert!(ended.stderr.contains(&format!("--> {}", missing.display())), "{ended:?}");
        let empty = run(&["log", command, text(data.path())]);
        assert_eq!(empty.code, 1, "{empty:?}");
        assert!(empty.stderr.contains("no .log files there"), "{empty:?}");
    }
}

/// Repairs a log of these segments, and returns the one range of offsets that is lost.
fn lost_by_repair(segments: &[(i64, &[Vec<u8>])]) -> Range<i64> {
    let data = data();
    let partition = data.path().join("orders-0");
    for (base, batches) in segments {
        std::fs::write(partition.join(format!("{base:020}.log")), batches.concat()).unwrap();
    }

    let lost = run(&["log", "repair", text(&partition), "--execute", "-o", "json"]).json();
    assert_eq!(lost.as_array().unwrap().len(), 1, "{lost}");
    run(&["log", "verify", text(&partition), "--allow-gaps"]).ok();
    lost[0]["first_offset"].as_i64().unwrap()..lost[0]["end_offset"].as_i64().unwrap()
}

#[test]
fn repair_removes_the_batch_with_a_wrong_offset_and_keeps_the_others() {
    // Without checkpoints, a higher offset may follow a gap. The next batch is then in doubt too.
    for (wrong, lost) in [(0, 2..4), (3, 2..10), (4098, 2..10)] {
        // Compaction has left a gap before the last one.
        let batches = [0, wrong, 4, 10].map(|base| batch(base, Codec::None));
        assert_eq!(lost_by_repair(&[(0, &batches)]), lost, "{wrong}");
        assert_eq!(lost_by_repair(&[(0, &batches[..2]), (4, &batches[2..])]), 2..4, "{wrong}");
    }
}

#[test]
fn repair_removes_both_batches_whose_offsets_overlap_after_a_gap() {
    // The intact offsets are 0, 8, 10 and 12.
    for bases in [[0, 9, 10, 12], [0, 8, 9, 12], [0, 8, 6, 12]] {
        assert_eq!(lost_by_repair(&[(0, &bases.map(|base| batch(base, Codec::None)))]), 2..12);
    }
}

#[test]
fn repair_covers_a_damaged_last_batch() {
    let mut batches = [0, 2].map(|base| batch(base, Codec::None));
    batches[1][70] ^= 1;
    assert_eq!(lost_by_repair(&[(0, &batches)]), 2..4);
}

#[test]
fn repair_does_not_take_the_value_of_a_damaged_record_for_batches() {
    let value = [100, 102].map(|base| batch(base, Codec::None)).concat();
    let mut builder = BatchBuilder::new().base_offset(2).leader_epoch(0);
    builder
        .push(NewRecord { timestamp: 1000, key: Some(&[0; 8]), value: Some(&value), headers: &[] })
        .unwrap();
    let mut batches = [batch(0, Codec::None), builder.build().to_vec(), batch(3, Codec::None)];
    batches[1][70] ^= 1;

    assert_eq!(lost_by_repair(&[(0, &batches)]), 2..3);
    assert_eq!(lost_by_repair(&[(0, &batches[..2])]), 2..3);
    assert_eq!(lost_by_repair(&[(0, &batches[..2]), (3, &batches[2..])]), 2..3);
}

#[test]
fn repair_keeps_the_batches_that_a_damaged_length_covers() {
    let intact = [0, 2, 4, 6].map(|base| batch(base, Codec::None));
    let size = intact[0].len();

    // The length leads to a later batch, to the end of the file, or into a batch.
    for (surplus, flipped_bits) in [(size, 0), (2 * size, 0), (size + 1, 0), (size + 1, 1)] {
        let mut batches = intact.clone();
        let length = i32::try_from(size - LOG_OVERHEAD_BYTES + surplus).unwrap();
        batches[1][8..LOG_OVERHEAD_BYTES].copy_from_slice(&length.to_be_bytes());
        batches[1][70] ^= flipped_bits;
        assert_eq!(lost_by_repair(&[(0, &batches)]), 2..4, "{surplus}");
    }
}

/// A data directory with an aborted transaction, whose marker is damaged, and a committed one.
fn data_with_damaged_marker(transaction_index: &[u8]) -> TempDir {
    let record = |offset| in_transaction(offset, 1, 0, b"k");
    let marker = |offset, kind| in_transaction(offset, 1, ATTRIBUTE_CONTROL, &[0, 0, 0, kind]);
    let mut batches = [record(0), marker(1, 0), record(2), marker(3, 1)];
    batches[1][70] ^= 1;

    let data = data();
    let partition = data.path().join("orders-0");
    std::fs::write(partition.join("00000000000000000000.log"), batches.concat()).unwrap();
    std::fs::write(partition.join("00000000000000000000.txnindex"), transaction_index).unwrap();
    data
}

#[test]
fn repair_warns_of_a_marker_that_it_cannot_restore() {
    for index in ["", "damaged"] {
        let data = data_with_damaged_marker(index.as_bytes());
        let repair = run(&["log", "repair", text(&data.path().join("orders-0"))]);
        assert!(repair.stderr.contains("warning: a transaction was open at offset 1"), "{repair:?}");
    }
}

#[test]
fn repair_restores_an_abort_marker_from_the_transaction_index() {
    // The version, then the producer, the first and the last offset, and the last stable offset.
    let index = [vec![0, 0], [1, 0, 1, 2].map(i64::to_be_bytes).concat()].concat();
    let data = data_with_damaged_marker(&index);
    let partition = data.path().join("orders-0");
    let repair = run(&["log", "repair", text(&partition), "--execute"]);
    assert!(repair.code == 0 && !repair.stderr.contains("a transaction was open"), "{repair:?}");

    let committed = run(&["log", "dump", text(&partition), "--committed", "-o", "json"]).json();
    assert_eq!(committed["offset"], 2);
}

#[test]
fn repair_covers_zeros_in_the_place_of_the_last_batches_of_a_sealed_segment() {
    let sealed = [batch(0, Codec::None), vec![0; 200]];
    assert_eq!(lost_by_repair(&[(0, &sealed), (4, &[batch(4, Codec::None)])]), 2..4);
}

#[test]
fn repair_refuses_directory_without_segments() {
    let data = data();
    let partition = data.path().join("orders-0");
    run(&["log", "repair", text(&partition), "--execute"]).ok();
    let refused = run(&["log", "repair", text(data.path()), "--execute"]);
    assert!(refused.code == 1 && refused.stderr.contains("there are no segments"), "{refused:?}");
}
