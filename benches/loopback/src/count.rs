//! Uses Callgrind to count the instructions that sizegate executes per request. The count covers
//! all work in user space, including parsing, the verdict, forwarding and the response.
//!
//! The result is the difference between two runs with different numbers of requests, so startup and
//! shutdown cancel out.
//!
//! The count must not depend on the clock. Sampling is therefore disabled, and [`TIMER_WHEEL`] and
//! [`CONTROL_PLANE`] are not counted.

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use crate::frames::{self, Codec, Content, Ring, Version};
use crate::load::Clients;
use crate::peers::{More, Peer, Programs};
use crate::sink::Sink;

/// The number of requests in the shorter run, for batches up to [`LARGE_BYTES`].
const FEW: u64 = 200;

/// The number of additional requests in the longer run.
const MORE: u64 = 2000;

/// The threshold for large batches. Runs with larger batches send a tenth as many requests, because
/// copying is slow under Valgrind.
const LARGE_BYTES: usize = 512 << 10;

/// The timeout of a run. Valgrind adds about 100 µs to each request.
const TIME: Duration = Duration::from_mins(2);

/// The maximum allowed increase over the baseline.
const MAX_INCREASE_PERCENT: u64 = 3;

/// The module whose instructions are not counted. Tokio searches its timer wheel before every
/// sleep, and the length of that search depends on the time.
const TIMER_WHEEL: &str = "tokio::runtime::time::wheel";

/// A module that appears in the profiles of the control plane's thread and of the main thread.
/// These two threads are not counted, because the number of refreshes depends on timing and one
/// refresh would change a count by 4%.
const CONTROL_PLANE: &str = "sizegate_proxy::server::control_plane";

/// A module that appears in the profile of a worker thread. Worker threads are always counted.
const SESSION: &str = "sizegate_proxy::connection::session";

/// The instructions per request, by case name.
pub type Figures = BTreeMap<String, u64>;

/// The settings of the topic's rule, apart from its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// No additional settings. Decoding is disabled.
    Plain,
    /// The rule also restricts topic configs. That restriction must not slow down Produce requests.
    Governed,
    /// No additional settings. Compressed batches are decoded when needed, as offloading requires.
    Decoding,
    /// The same as [`Rule::Decoding`], plus a second rule that offloads and redeems the values of
    /// another topic.
    ClaimsElsewhere,
    /// The rule has a record limit that is smaller than a batch. Every batch is decoded, because
    /// sampling would make the count depend on the clock.
    RecordLimit,
}

impl Rule {
    /// Returns two YAML fragments: the additional settings for the topic's rule, and any further
    /// rules.
    const fn rules(self) -> (&'static str, &'static str) {
        match self {
            Self::Plain | Self::Decoding | Self::RecordLimit => ("", ""),
            Self::Governed => (
                "topic_config: {max_message_bytes: {min: 64KiB, max: 10MiB}, segment_bytes: {min: 16MiB}}",
                "",
            ),
            Self::ClaimsElsewhere => (
                "",
                "  - {name: large, topics: [large], limits: {record_bytes: 64KiB}, action: offload}\n",
            ),
        }
    }

    /// Returns the additional sections of the configuration. A claim check uses `folder` as its
    /// store.
    fn sections(self, folder: &Path) -> String {
        match self {
            Self::Plain | Self::Governed => "inspection: {decode: never}".to_owned(),
            Self::RecordLimit => "inspection: {decode: always}".to_owned(),
            Self::Decoding => "inspection: {decode: when_needed}".to_owned(),
            Self::ClaimsElsewhere => format!(
                "inspection: {{decode: when_needed}}\nclaim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}",
                folder.display()
            ),
        }
    }

    const fn limits(self) -> &'static str {
        match self {
            Self::RecordLimit => "record_bytes: 8KiB",
            Self::Plain | Self::Governed | Self::Decoding | Self::ClaimsElsewhere => "",
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::RecordLimit => ", record limit",
            Self::Plain => "",
            Self::Governed => ", governed rule",
            Self::Decoding => ", decoding when needed",
            Self::ClaimsElsewhere => ", decoding when needed, claim check elsewhere",
        }
    }
}

/// The kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Produce(Version),
    /// A Produce request with one batch for each of twenty partitions. It cannot take the fast path
    /// for cached request shapes.
    ProduceToMany,
    /// A Produce request with one lz4 batch. For this request, the case's batch size means the
    /// uncompressed size.
    ProduceLz4,
    /// A Fetch request whose response has one batch.
    Fetch,
}

impl Request {
    fn label(self) -> String {
        match self {
            Self::Produce(version) => format!("{version:?}"),
            Self::ProduceToMany => "V13, 20 partitions".to_owned(),
            Self::ProduceLz4 => "V13, lz4".to_owned(),
            Self::Fetch => "Fetch".to_owned(),
        }
    }

    fn ring(self, batch_bytes: usize) -> Ring {
        match self {
            Self::Produce(version) => Ring::produce(8, batch_bytes, version, Content::Json),
            Self::ProduceToMany => {
                Ring::produce_to_many(8, 20, batch_bytes, Version::V13, Content::Json)
            }
            Self::ProduceLz4 => Ring::of(8, Version::V13, |n| {
                frames::compressed_batch(batch_bytes, Codec::Lz4, Content::Json, n as u64)
            }),
            Self::Fetch => Ring::fetch(8, 1, batch_bytes, batch_bytes),
        }
    }
}

/// Returns the name of a case.
pub fn name(batch: &str, request: Request, rule: Rule) -> String {
    format!("{batch} {}", request.label() + rule.label())
}

/// Reads the figures of an earlier count.
pub fn read_figures(file: &Path) -> io::Result<Figures> {
    Ok(serde_json::from_slice(&fs::read(file)?)?)
}

/// Writes the figures as a baseline for later counts.
pub fn write_figures(file: &Path, figures: &Figures) -> io::Result<()> {
    fs::write(file, serde_json::to_string_pretty(figures)? + "\n")
}

/// Fails if a case of the baseline was not counted, or exceeds its baseline by more than
/// [`MAX_INCREASE_PERCENT`].
pub fn check(medians: &Figures, baseline: &Figures) -> io::Result<()> {
    let failure = |(name, figure): (&String, &u64)| match medians.get(name) {
        None => Some(format!("{name}: not counted")),
        Some(median) if median * 100 > figure * (100 + MAX_INCREASE_PERCENT) => Some(format!(
            "{name}: {median} instructions per request, over {MAX_INCREASE_PERCENT}% more than the baseline of {figure}"
        )),
        Some(_) => None,
    };
    let failures: Vec<_> = baseline.iter().filter_map(failure).collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(failures.join("; ")))
}

/// Measures the instructions per request, and repeats the measurement `runs` times. Returns the
/// counts in ascending order.
pub fn count(
    programs: &Programs,
    sink: &Sink,
    batch_bytes: usize,
    request: Request,
    rule: Rule,
    runs: NonZeroUsize,
) -> io::Result<Vec<u64>> {
    let ring = Arc::new(request.ring(batch_bytes));
    let share = if batch_bytes > LARGE_BYTES { 10 } else { 1 };
    let (few, more) = (FEW / share, MORE / share);
    let mut counts = Vec::new();
    for _ in 0..runs.get() {
        let shorter = instructions(programs, sink, &ring, rule, few)?;
        let longer = instructions(programs, sink, &ring, rule, few + more)?;
        counts.push(longer.saturating_sub(shorter) / more);
    }
    counts.sort_unstable();
    Ok(counts)
}

/// Counts the instructions of a process that serves this many requests, one at a time.
fn instructions(
    programs: &Programs,
    sink: &Sink,
    ring: &Arc<Ring>,
    rule: Rule,
    requests: u64,
) -> io::Result<u64> {
    // Callgrind writes one file per thread.
    let profiles = programs.directory.join("callgrind");
    if profiles.exists() {
        fs::remove_dir_all(&profiles)?;
    }
    fs::create_dir(&profiles)?;
    let profile = profiles.join("thread");
    let (more_of_rule, rules) = rule.rules();
    let sections = rule.sections(&fs::canonicalize(&programs.directory)?.join("count-objects"));
    let more = More {
        rule: more_of_rule,
        rules,
        sections: &sections,
        limits: rule.limits(),
        ..More::default()
    };
    let peer = Peer::start_counted(programs, sink.address(), &profile, more)?;
    let mut clients = Clients::connect(peer.address, 1)?;
    let outcome = clients.run(ring, 1, TIME, requests)?;
    if outcome.requests != requests {
        return Err(io::Error::other("too slow under valgrind"));
    }
    drop(clients);
    peer.end()?;
    let mut counted = 0;
    for file in fs::read_dir(profiles)? {
        let text = fs::read_to_string(file?.path())?;
        let is_control_plane = text.contains(CONTROL_PLANE) && !text.contains(SESSION);
        // Callgrind also writes an empty file that belongs to no thread.
        if !text.is_empty() && !is_control_plane {
            counted += total(&text)?;
        }
    }
    if counted == 0 {
        return Err(io::Error::other("Callgrind wrote no profile"));
    }
    Ok(counted)
}

/// Adds up the instructions in a Callgrind profile, except for those of [`TIMER_WHEEL`].
fn total(profile: &str) -> io::Result<u64> {
    let (mut excluded_ids, mut is_excluded) = (HashSet::new(), false);
    let (mut all, mut counted, mut stated) = (0, 0, None);
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
        match first.split_once('=') {
            // Callgrind gives a function's name only at its first mention, and later only its id.
            Some((key @ ("fn" | "cfn"), id)) => {
                if rest.contains(TIMER_WHEEL) {
                    excluded_ids.insert(id);
                }
                if key == "fn" {
                    is_excluded = excluded_ids.contains(id);
                }
            }
            // The next line holds the cost of the called function. Skip it, because that function's
            // own entry already counts it.
            Some(("calls", _)) => drop(lines.next()),
            None if first == "totals:" => stated = rest.parse().ok(),
            None if !first.ends_with(':') => {
                let cost: u64 = rest.parse().unwrap_or(0);
                all += cost;
                counted += if is_excluded { 0 } else { cost };
            }
            _ => {}
        }
    }
    if stated != Some(all) {
        return Err(io::Error::other(
            "the costs in Callgrind's profile do not add up to its total",
        ));
    }
    Ok(counted)
}

/// Returns whether Valgrind is installed.
pub fn is_possible() -> bool {
    Command::new("valgrind")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.status.success())
}
