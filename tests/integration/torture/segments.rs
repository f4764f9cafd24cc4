//! Truncated segments, and flipped bits in any file.

use std::fs;

use harness::Random;

use crate::torture::image::{END, Image, START, STOPS, Stop};

#[test]
fn truncated_active_segment_is_served_up_to_its_last_whole_batch_or_refused() {
    truncate_active_segment(11);
}

#[test]
fn a_flipped_bit_in_any_file_is_harmless_or_an_error() {
    flip_bits(200);
}

mod long {
    use harness::Weight;

    use crate::torture::times;

    #[test]
    fn active_segment_truncated_at_any_byte_is_served_up_to_its_last_whole_batch_or_refused() {
        let _permit = Weight::Medium.take();
        super::truncate_active_segment(1);
    }

    #[test]
    fn many_flipped_bits_are_each_harmless_or_an_error() {
        let _permit = Weight::Medium.take();
        super::flip_bits(2000 * times());
    }
}

/// Cuts off up to 700 bytes, in steps of `step` bytes.
fn truncate_active_segment(step: usize) {
    for stop in STOPS {
        let whole = Image::new(stop);
        let bytes = fs::read(whole.path.join(whole.active())).unwrap();
        // The size without the zeros after the last record; the last byte of a record without headers is a
        // zero, too.
        let size = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 2;
        for length in (size.saturating_sub(700)..size).rev().step_by(step) {
            let image = Image::new(stop);
            let file = fs::File::options().write(true).open(image.path.join(image.active())).unwrap();
            file.set_len(length).unwrap();
            let what = format!("{stop:?}, cut to {length} of {size} bytes");
            // After a crash, the log may lack records that were not synced.
            if let Ok(end) = image.judge(&what) {
                let least = if stop == Stop::Killed { END - 3 } else { END };
                assert!((least..=END).contains(&end), "{what}: ends at {end}");
            }
        }
    }
}

/// Flips one bit in each of `cases` directories.
fn flip_bits(cases: usize) {
    let mut random = Random::new(harness::seed());
    let mut below = |end: usize| random.below(end as u64) as usize;
    let mut served = 0;
    let mut refused = 0;
    for _ in 0..cases {
        let stop = STOPS[below(2)];
        let image = Image::new(stop);
        let files = image.files();
        let name = &files[below(files.len())];
        let mut bytes = fs::read(image.path.join(name)).unwrap();
        if bytes.is_empty() {
            continue;
        }
        let at = below(bytes.len());
        let bit = below(8);
        bytes[at] ^= 1 << bit;
        fs::write(image.path.join(name), bytes).unwrap();
        let what = format!("{stop:?}, bit {bit} of byte {at} of {name}");
        match image.judge(&what) {
            Ok(end) => {
                served += 1;
                let may_be_torn = stop == Stop::Killed && *name == image.active();
                assert!(end == END || (may_be_torn && end >= START), "{what}: ends at {end}");
            }
            Err(_) => refused += 1,
        }
    }
    assert!(
        served > refused && refused > 0,
        "{served} served, {refused} refused: most files can be done without"
    );
}
