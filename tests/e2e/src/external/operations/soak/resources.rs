//! Checks that a proxy stays below its memory limit, and that its memory and file descriptors do
//! not grow.

use std::fmt;
use std::time::Duration;

use sizegate_test_support::process::Supervised;

use crate::external::operations::memory::footprint::Footprint;

const MIB: u64 = 1 << 20;
/// The proxies' `memory.limit`, which is that of a sidecar.
pub(super) const MEMORY_LIMIT_BYTES: u64 = 64 * MIB;
/// The shortest run in which growth is checked. In a shorter run, growth cannot be distinguished
/// from warm-up.
const MIN_DURATION_FOR_GROWTH: Duration = Duration::from_mins(10);

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Sample {
    rss_bytes: u64,
    heap_bytes: u64,
    descriptors: u64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rss = mib(self.rss_bytes);
        let heap = mib(self.heap_bytes);
        write!(
            f,
            "RSS {rss}, heap {heap}, {} descriptors",
            self.descriptors
        )
    }
}

/// The measurements of one proxy, taken at regular intervals.
#[derive(Default)]
pub(super) struct Usage {
    samples: Vec<Sample>,
    /// The highest memory use of any sample. It is the kernel's peak RSS figure plus the data in
    /// sockets and pipes.
    peak_bytes: u64,
}

impl Usage {
    /// Takes a sample, unless the process is being restarted.
    pub(super) fn sample(&mut self, process: &Supervised) {
        let Some((rss_bytes, descriptors)) = process.resource_usage() else {
            return;
        };
        let footprint = Footprint::of(process.pid());
        let kernel_bytes = (footprint.socket_bytes + footprint.pipe_bytes) as u64;
        self.peak_bytes = self.peak_bytes.max(process.peak_rss_bytes() + kernel_bytes);
        self.samples.push(Sample {
            rss_bytes,
            heap_bytes: footprint.heap_bytes as u64,
            descriptors,
        });
    }

    pub(super) fn latest(&self) -> Sample {
        self.samples.last().copied().unwrap_or_default()
    }

    /// Prints the figures and returns the violations.
    pub(super) fn check(&self, duration: Duration) -> Vec<String> {
        let mut wrong = Vec::new();
        for quarter in 0..4 {
            println!(
                "  median of quarter {}: {}",
                quarter + 1,
                self.median(quarter)
            );
        }
        let peak = format!(
            "peak {} of {}",
            mib(self.peak_bytes),
            mib(MEMORY_LIMIT_BYTES)
        );
        println!("  {peak}");
        if self.peak_bytes >= MEMORY_LIMIT_BYTES {
            wrong.push(peak);
        }
        if duration < MIN_DURATION_FOR_GROWTH {
            println!("  growth is not checked in a run shorter than {MIN_DURATION_FOR_GROWTH:?}");
            return wrong;
        }
        // The first quarter is warm-up. The margins allow for clients that reconnect.
        let before = self.median(1);
        let after = self.median(3);
        for (what, before, after, margin) in [
            ("RSS", before.rss_bytes, after.rss_bytes, 4 * MIB),
            ("heap", before.heap_bytes, after.heap_bytes, 2 * MIB),
            ("descriptors", before.descriptors, after.descriptors, 20),
        ] {
            if after > before + before / 10 + margin {
                wrong.push(format!("{what} grew from {before} to {after}"));
            }
        }
        wrong
    }

    fn median(&self, quarter: usize) -> Sample {
        let count = self.samples.len();
        let samples = &self.samples[count * quarter / 4..count * (quarter + 1) / 4];
        let median = |value: fn(&Sample) -> u64| {
            let mut values: Vec<u64> = samples.iter().map(value).collect();
            values.sort_unstable();
            values.get(values.len() / 2).copied().unwrap_or_default()
        };
        Sample {
            rss_bytes: median(|sample| sample.rss_bytes),
            heap_bytes: median(|sample| sample.heap_bytes),
            descriptors: median(|sample| sample.descriptors),
        }
    }
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / MIB as f64)
}
