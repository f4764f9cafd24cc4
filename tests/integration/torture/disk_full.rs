//! A disk that becomes full at any write.

use crate::torture::image::{END, Image, STOPS, append, open, open_log, read};

/// After that, the log has exactly the records that the broker acknowledged.
#[test]
fn disk_that_becomes_full_at_any_write_loses_no_acknowledged_record() {
    for stop in STOPS {
        for steps in 0.. {
            let image = Image::new(stop);
            let what = format!("{stop:?}, full after {steps} writes");
            let mut next = END;
            let mut was_full = false;
            {
                let dirs = open(&image.path).unwrap();
                let disk = dirs.faults(0).unwrap();
                disk.set_full_after(Some(steps));
                let log = open_log(&dirs).unwrap();
                for _ in 0..20 {
                    match append(&log, next, 1) {
                        Ok(offset) => {
                            assert_eq!(offset, next, "{what}");
                            next += 1;
                        }
                        Err(_) => was_full = true,
                    }
                }
                was_full |= log.flush().wait_blocking().is_err();
                disk.set_full_after(None);
            }
            let dirs = open(&image.path).unwrap();
            let log = open_log(&dirs).unwrap();
            log.ready().wait_blocking().unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_eq!(log.log_end_offset().get(), next, "{what}");
            assert_eq!(read(&log, log.log_start_offset().get(), &what), Ok(next), "{what}");
            assert_eq!(append(&log, next, 1).unwrap(), next, "{what}: there is free space again");
            if !was_full {
                assert!(steps > 5, "{what}");
                break;
            }
        }
    }
}
