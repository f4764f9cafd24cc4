//! Checkpoints, indexes, snapshots and markers that are missing, empty, zeroed, truncated or garbled, alone
//! and in pairs.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::torture::image::{END, Image, STOPS, Stop};

type Damage = (&'static str, fn(&Path));

const DAMAGE_KINDS: [Damage; 4] = [
    ("deleted", |path| fs::remove_file(path).unwrap()),
    ("zeroed", |path| change(path, |bytes| bytes.fill(0))),
    ("cut", |path| change(path, |bytes| bytes.truncate(bytes.len() / 2))),
    ("garbled", |path| {
        change(path, |bytes| bytes.iter_mut().for_each(|byte| *byte = byte.wrapping_mul(7) ^ 0x5a))
    }),
];

fn change(path: &Path, change: impl Fn(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// The kinds of files beside the segments: file names without their numbers.
fn kinds(stop: Stop) -> Vec<String> {
    let files = Image::new(stop).files();
    let kind = |name: &String| match name.rsplit_once('.') {
        Some((number, kind)) if number.ends_with(|last: char| last.is_ascii_digit()) => format!(".{kind}"),
        _ => name.clone(),
    };
    let kinds: BTreeSet<String> = files.iter().map(kind).filter(|kind| kind != ".log").collect();
    kinds.into_iter().collect()
}

/// Damages all files of these kinds and reads the log. It must be complete, or there must be an error.
fn try_out(stop: Stop, damages: &[(&str, Damage)]) {
    let image = Image::new(stop);
    let mut what = format!("{stop:?}");
    for (kind, (way, damage)) in damages {
        what += &format!(", {kind} {way}");
        image
            .files()
            .iter()
            .filter(|name| name.ends_with(kind))
            .for_each(|name| damage(&image.path.join(name)));
    }
    if let Ok(end) = image.judge(&what) {
        assert_eq!(end, END, "{what}");
    }
}

#[test]
fn loss_or_damage_of_any_file_beside_segments_causes_no_silent_gap() {
    for stop in STOPS {
        for kind in kinds(stop) {
            DAMAGE_KINDS.iter().for_each(|way| try_out(stop, &[(&kind, *way)]));
        }
    }
}

#[test]
fn flipped_bit_in_a_log_start_offset_hides_no_record() {
    for bit in 0..8 {
        let image = Image::new(Stop::Killed);
        change(&image.path.join("log-start-offset-checkpoint"), |bytes| {
            *bytes.iter_mut().rfind(|byte| byte.is_ascii_digit()).unwrap() ^= 1 << bit;
        });
        assert_eq!(image.judge(&format!("bit {bit}")), Ok(END));
    }
}

mod long {
    use harness::Weight;

    use super::{DAMAGE_KINDS, STOPS, kinds, try_out};
    use crate::torture::times;

    #[test]
    fn loss_or_damage_of_any_two_kinds_of_files_causes_no_silent_gap() {
        let _permit = Weight::Medium.take();
        let mut number = 0;
        for stop in STOPS {
            let kinds = kinds(stop);
            for (at, first) in kinds.iter().enumerate() {
                for second in kinds.iter().skip(at + 1) {
                    for (one, other) in
                        DAMAGE_KINDS.iter().flat_map(|one| DAMAGE_KINDS.iter().map(move |other| (one, other)))
                    {
                        number += 1;
                        // Only `make torture` tests more than a seventh of the pairs.
                        if times() > 1 || number % 7 == 0 {
                            try_out(stop, &[(first, *one), (second, *other)]);
                        }
                    }
                }
            }
        }
    }
}
