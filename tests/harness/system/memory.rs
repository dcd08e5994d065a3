//! Searches the memory of a running process, as root could.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

/// Counts the occurrences of each needle in the process's read-write mappings.
pub fn count_occurrences(pid: u32, needles: &[Vec<u8>]) -> Vec<usize> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).expect("the process runs");
    let memory = File::open(format!("/proc/{pid}/mem")).expect("the process's memory is readable");
    let mut counts = vec![0; needles.len()];
    for line in maps.lines() {
        let mut fields = line.split_ascii_whitespace();
        let (range, permissions) = (
            fields.next().expect("a range"),
            fields.next().expect("permissions"),
        );
        if !permissions.starts_with("rw") {
            continue;
        }
        let (begin, end) = range.split_once('-').expect("a range");
        let parse_address = |hex| u64::from_str_radix(hex, 16).expect("an address");
        let (begin, end) = (parse_address(begin), parse_address(end));
        let mut bytes = vec![0; usize::try_from(end - begin).expect("the size fits in usize")];
        // Mappings reserved by the kernel are not readable.
        if memory.read_exact_at(&mut bytes, begin).is_err() {
            continue;
        }
        for (total, needle) in counts.iter_mut().zip(needles) {
            *total += bytes
                .windows(needle.len())
                .filter(|window| window == needle)
                .count();
        }
    }
    counts
}
