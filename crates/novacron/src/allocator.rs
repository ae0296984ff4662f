//! Where memory comes from. A commit copies some nodes of persistent maps and frees as many: with glibc's allocator
//! that is a quarter of a busy member's time.

use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const TRIM_EVERY: Duration = Duration::from_millis(500);

/// Mimalloc gives free memory back while it is used: a daemon at rest would keep what its last burst took.
pub async fn keep_trimmed() {
    loop {
        tokio::time::sleep(TRIM_EVERY).await;
        trim();
    }
}

fn trim() {
    // SAFETY: it takes no pointer, touches free memory alone, and may be called on any thread at any time.
    unsafe { libmimalloc_sys::mi_collect(true) };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(field: &str) -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.split_whitespace().next().unwrap().parse().unwrap()
    }

    #[test]
    fn what_is_free_goes_back() {
        let hashing = std::hint::black_box(vec![1_u8; 64 << 20]);
        let full_kib = status("VmRSS:");
        drop(hashing);
        trim();
        assert!(status("VmRSS:") < full_kib - (48 << 10));
    }
}
