//! The calls that only Linux has, and their counterparts for macOS. Both files have the same items. The
//! counterparts use only POSIX, so that the feature `portable` can test them on Linux.
#![allow(unsafe_code)]

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn timer_does_not_end_early() {
        let timer = PreciseTimer::new().unwrap();
        for wait in [Duration::from_millis(3), Duration::ZERO, Duration::from_millis(5)] {
            let begun = tokio::time::Instant::now();
            timer.sleep(wait).await.unwrap();
            assert!(begun.elapsed() >= wait);
        }
    }
}
