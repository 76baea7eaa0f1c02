//! Reads the memory limit of the process's cgroup, in version 1 or 2.

use std::fs;
use std::path::Path;

/// Version 1 reports "no limit" as a number above this.
const MAX_LIMIT_BYTES: u64 = 1 << 60;

/// The largest limit that counts for a cgroup without a limit of its own. An enclosing cgroup's
/// limit is shared with other processes, so it may lower the default budget but must not raise it
/// much.
const MAX_SHARED_LIMIT_BYTES: u64 = 1280 * 1024 * 1024;

/// Returns the limit, or `None` if there is none or it cannot be read.
pub(super) fn limit_bytes() -> Option<u64> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    // The tests must not depend on the container that they run in (`scripts/test/isolate.sh`).
    let mount = if cfg!(debug_assertions) {
        std::env::var_os("TEST_CGROUP_MOUNT")
    } else {
        None
    };
    let mount = mount.unwrap_or_else(|| "/sys/fs/cgroup".into());
    limit_below(Path::new(&mount), &memberships)
}

fn limit_below(mount: &Path, memberships: &str) -> Option<u64> {
    let mut limits = Vec::new();
    let mut has_own = false;
    for line in memberships.lines() {
        let (hard, others) = match line
            .split_once(':')
            .and_then(|(_, rest)| rest.split_once(':'))
        {
            // `memory.high` is not the container's own: Kubernetes can derive it from the node's
            // memory (KEP-2570).
            Some(("", path)) => (
                limits_in(mount, path, "memory.max"),
                limits_in(mount, path, "memory.high"),
            ),
            Some((controllers, path)) if controllers.split(',').any(|name| name == "memory") => {
                let root = mount.join("memory");
                (
                    limits_in(&root, path, "memory.limit_in_bytes"),
                    vec![inherited_limit(&root)],
                )
            }
            _ => continue,
        };
        has_own |= matches!(hard.first(), Some(Some(_)));
        limits.extend(hard.into_iter().chain(others).flatten());
    }
    let lowest = limits.into_iter().min();
    lowest.filter(|bytes| has_own || *bytes <= MAX_SHARED_LIMIT_BYTES)
}

/// Returns the limit that version 1 reports for the enclosing cgroups, which a container cannot
/// see.
fn inherited_limit(root: &Path) -> Option<u64> {
    let stat = fs::read_to_string(root.join("memory.stat")).ok()?;
    let mut lines = stat.lines();
    parse(lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?)
}

/// Returns each level's limit on the way from a cgroup to the root. Without a cgroup namespace, a
/// container sees its own cgroup at the root, although `path` is that of the host.
fn limits_in(root: &Path, path: &str, file: &str) -> Vec<Option<u64>> {
    let cgroups = Path::new(path.trim_start_matches('/')).ancestors();
    let texts = cgroups.filter_map(|cgroup| fs::read_to_string(root.join(cgroup).join(file)).ok());
    texts.map(|text| parse(&text)).collect()
}

fn parse(text: &str) -> Option<u64> {
    text.trim()
        .parse()
        .ok()
        .filter(|bytes| *bytes <= MAX_LIMIT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = mount.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        }
        limit_below(mount.path(), memberships)
    }

    #[test]
    fn the_cgroup_v2_limit_is_read_in_a_container_and_in_a_systemd_service() {
        assert_eq!(
            limit("0::/\n", &[("memory.max", "67108864")]),
            Some(64 << 20)
        );
        assert_eq!(limit("0::/\n", &[("memory.max", "max")]), None);
        let service = [("system.slice/a.service/memory.max", "4294967296")];
        assert_eq!(limit("0::/system.slice/a.service", &service), Some(4 << 30));
    }

    #[test]
    fn the_cgroup_v1_limit_is_read_at_the_root_if_the_host_path_is_not_mounted() {
        let memberships = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let file = "memory/memory.limit_in_bytes";
        assert_eq!(limit(memberships, &[(file, "4294967296")]), Some(4 << 30));
        assert_eq!(limit(memberships, &[(file, "9223372036854771712")]), None);
    }

    #[test]
    fn a_throttling_limit_and_an_inherited_limit_apply() {
        let files = [("memory.max", "max"), ("memory.high", "67108864")];
        assert_eq!(limit("0::/", &files), Some(64 << 20));
        let files = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            (
                "memory/memory.stat",
                "rss 0\nhierarchical_memory_limit 134217728",
            ),
        ];
        assert_eq!(limit("4:memory:/ecs/1/2", &files), Some(128 << 20));
    }

    #[test]
    fn a_throttling_limit_without_a_hard_limit_applies_only_if_it_is_low() {
        for (max, high_mib, expected_mib) in [
            ("max", 1280, Some(1280)),
            ("max", 1281, None),
            ("max", 58_982, None),
            ("4294967296", 3686, Some(3686)),
        ] {
            let high = (high_mib * 1024 * 1024_u64).to_string();
            let files = [("memory.max", max), ("memory.high", &high)];
            assert_eq!(limit("0::/", &files), expected_mib.map(|mib| mib << 20));
        }
    }

    #[test]
    fn a_cgroup_with_its_own_limit_takes_the_lowest_of_all_levels() {
        let unit = "8589934592";
        let slice = "2147483648";
        for file in ["a/memory.max", "a/memory.high"] {
            let files = [(file, slice), ("a/b/memory.max", unit)];
            assert_eq!(limit("0::/a/b", &files), Some(2 << 30), "{file}");
        }
        let stat = format!("hierarchical_memory_limit {slice}");
        let files = [
            ("memory/memory.limit_in_bytes", unit),
            ("memory/memory.stat", &stat),
        ];
        assert_eq!(limit("4:memory:/ecs/1/2", &files), Some(2 << 30));
    }

    #[test]
    fn a_parent_cgroup_limit_applies_only_if_it_is_low() {
        let within = |bytes| {
            limit(
                "0::/a/b",
                &[("a/memory.max", bytes), ("a/b/memory.max", "max")],
            )
        };
        assert_eq!(within("268435456"), Some(256 << 20));
        assert_eq!(within("68719476736"), None);
    }
}
