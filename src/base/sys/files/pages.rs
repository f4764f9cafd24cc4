//! Checks whether the pages of a slice are in memory, and loads them. The pages of a mapped file may be only
//! on the disk.
#![allow(unsafe_code)]

use std::io::{self, IoSlice, Read as _, Write as _};

use rustix::param::page_size;

use crate::sys::blocking::may_block;
use crate::sys::os;

/// Bytes per `mincore` call. A multiple of every page size.
const PROBE_BYTES: usize = 4 << 20;
/// The smallest size of a page. Linux on Arm also has pages of 16 and 64 KiB.
const PAGE_BYTES_MIN: usize = 4096;
/// Every pipe takes this much without a reader.
const PIPE_BYTES_MIN: usize = 512;
/// Linux cuts a request to load pages to the size of the device's largest read. Large steps give it large
/// reads, and the small steps then load whatever it has cut off.
const LOAD_STEPS_BYTES: [usize; 2] = [2 << 20, 128 << 10];

/// Whether all pages of `bytes` are in memory, so that touching them does not wait for a disk. Costs about 1
/// us per 64 pages.
pub fn are_resident(bytes: &[u8]) -> bool {
    let (start, length) = from_page(bytes);
    let mut seen = [0u8; PROBE_BYTES / PAGE_BYTES_MIN];
    (0..length).step_by(PROBE_BYTES).all(|at| {
        let step = (length - at).min(PROBE_BYTES);
        // SAFETY: the range begins at a page, and all its pages are mapped; `seen` has a byte per page.
        let status = unsafe { libc::mincore(start.wrapping_byte_add(at), step, seen.as_mut_ptr().cast()) };
        // An error (an old kernel, an unsupported file system) counts as resident: a retry would not help.
        status != 0 || seen.iter().take(step.div_ceil(page_size())).all(|page| page & 1 != 0)
    })
}

/// Reads all pages of `bytes` into memory. Waits for the disk.
///
/// Linux also reads the pages after them, up to twice the `read_ahead_kb` of the device.
pub fn populate(bytes: &[u8]) -> io::Result<()> {
    may_block("populate");
    // Mapping a page counts as a use, and Linux keeps pages with two uses longer than others.
    if are_resident(bytes) {
        return Ok(());
    }
    map_pages(bytes)
}

/// Reads the pages of `bytes` into memory, and no others. Waits for the disk.
///
/// This takes more CPU time than [`populate`] on a file system that can keep groups of pages (folios),
/// because Linux forms those only in its own read-ahead.
pub fn populate_exactly(bytes: &[u8]) -> io::Result<()> {
    may_block("populate");
    if are_resident(bytes) {
        return Ok(());
    }

    // Linux reads ahead only when an access finds a page that is not being loaded yet, so all pages are
    // requested first. If that request fails, the only harm is that Linux reads ahead.
    for step in LOAD_STEPS_BYTES.into_iter().flat_map(|step_bytes| bytes.chunks(step_bytes)) {
        let _ = advise(step, libc::MADV_WILLNEED);
    }
    map_pages(bytes)?;

    // Sending the pages would be their second use. Linux would keep them, and evict unsent pages instead.
    deactivate(bytes);
    Ok(())
}

/// Runs `work`, and also returns how many bytes it has made this thread read from a disk. A page that another
/// thread was already loading does not count. The count is 0 on a system that does not keep it.
pub fn count_disk_reads<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = os::bytes_read_by_thread();
    let result = work();
    (result, os::bytes_read_by_thread().saturating_sub(before))
}

fn map_pages(bytes: &[u8]) -> io::Result<()> {
    if let Some(advice) = os::MADV_POPULATE_READ {
        match advise(bytes, advice) {
            // Linux before 5.14 does not know it.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {}
            populated => return populated,
        }
    }

    touch(bytes)
}

/// Lets the kernel copy a byte of each page into a pipe. A page that cannot be read is then an error, and not
/// a SIGBUS.
fn touch(bytes: &[u8]) -> io::Result<()> {
    let touched = bytes.iter().step_by(page_size()).chain(bytes.last());
    let Ok((mut reader, mut writer)) = io::pipe() else {
        // A lack of descriptors must not look like a failed disk.
        std::hint::black_box(touched.fold(0u8, |sum, byte| sum.wrapping_add(*byte)));
        return Ok(());
    };

    let slices: Vec<_> = touched.map(|byte| IoSlice::new(std::slice::from_ref(byte))).collect();
    for slices in slices.chunks(PIPE_BYTES_MIN) {
        if writer.write_vectored(slices)? < slices.len() {
            return Err(rustix::io::Errno::FAULT.into());
        }
        reader.read_exact(&mut vec![0; slices.len()])?;
    }
    Ok(())
}

/// Makes the mapped pages of `bytes` inactive: Linux evicts them before others, and they are not in a
/// container's working set, which decides about the eviction of pods. A failure has no effect.
pub(super) fn deactivate(bytes: &[u8]) {
    if let Some(advice) = os::MADV_COLD
        && !bytes.is_empty()
    {
        let _ = advise(bytes, advice);
    }
}

/// Makes Linux load only those pages of `bytes` that are needed. A failure has no effect.
pub(super) fn expect_random_reads(bytes: &[u8]) {
    if !bytes.is_empty() {
        let _ = advise(bytes, libc::MADV_RANDOM);
    }
}

/// Only for advice that changes no contents.
fn advise(bytes: &[u8], advice: libc::c_int) -> io::Result<()> {
    let (start, length) = from_page(bytes);
    // SAFETY: the range begins at a page, and all its pages are mapped; the advice changes no contents.
    if unsafe { libc::madvise(start, length, advice) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// The start of the first page of `bytes`, and the length from there to their end; 0 if they are empty.
fn from_page(bytes: &[u8]) -> (*mut libc::c_void, usize) {
    let before = bytes.as_ptr().addr() % page_size();
    let length = if bytes.is_empty() { 0 } else { before + bytes.len() };
    (bytes.as_ptr().wrapping_sub(before).cast_mut().cast(), length)
}
