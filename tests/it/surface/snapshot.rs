//! Compares a set of entries with its snapshot file, and updates the file on request.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use sizegate_test_support::programs::repo;

/// The sorted lines of a snapshot, one for each public name.
pub type Entries = BTreeSet<String>;

/// A function that compares a current entry (the first argument) with a recorded one. It returns
/// true if the current entry still provides everything in the recorded one.
pub type Covers = fn(&str, &str) -> bool;

const HEADER: &str = "# The public surface. Add entries with `make update-surface`. A removal needs its upgrade step in the changelog.";

/// Fails unless the snapshot `name` lists exactly the `current` entries.
pub fn check(name: &str, current: &Entries) {
    check_all(&[(name, current)]);
}

/// Checks several snapshots, and reports the failures of all of them.
pub fn check_all(snapshots: &[(&str, &Entries)]) {
    check_with(snapshots, |current, recorded| current == recorded);
}

/// Checks snapshots like [`check_all`], but compares entries with `covers`, so that an entry may be
/// extended.
pub fn check_with(snapshots: &[(&str, &Entries)], covers: Covers) {
    let is_update = std::env::var_os("SIZEGATE_UPDATE_SURFACE").is_some();
    let failures = snapshots.iter().filter_map(|(name, current)| {
        let file = format!("tests/data/surface/{name}.txt");
        let failure = reconcile(&repo().join(&file), current, covers, is_update).err()?;
        Some(format!("{file}: {failure}"))
    });
    let failures: Vec<String> = failures.collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn reconcile(
    file: &Path,
    current: &Entries,
    covers: Covers,
    is_update: bool,
) -> Result<(), String> {
    let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
    let recorded: Entries = text
        .lines()
        .filter(|line| *line != HEADER)
        .map(str::to_owned)
        .collect();
    let is_removed = |recorded: &&String| !current.iter().any(|current| covers(current, recorded));
    let removed = lines(recorded.iter().filter(is_removed));
    if !removed.is_empty() {
        return Err(format!(
            "these entries were removed, renamed or changed. Restore them, or give the upgrade step in the changelog and delete them:\n{removed}"
        ));
    }
    let added = lines(current.difference(&recorded));
    if is_update {
        fs::write(file, format!("{HEADER}\n{}", lines(current.iter())))
            .map_err(|error| error.to_string())
    } else if added.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "these entries are new. Run `make update-surface` and commit the result:\n{added}"
        ))
    }
}

fn lines<'a>(entries: impl Iterator<Item = &'a String>) -> String {
    entries.map(|entry| format!("{entry}\n")).collect()
}

#[test]
fn an_update_records_additions_but_never_accepts_a_removal() {
    let snapshot = tempfile::NamedTempFile::new().unwrap();
    let run = |entries: &[&str], is_update| {
        let current = entries.iter().map(|entry| (*entry).to_owned()).collect();
        reconcile(snapshot.path(), &current, |a, b| a == b, is_update)
    };
    assert!(
        run(&["a", "b"], false)
            .unwrap_err()
            .ends_with("commit the result:\na\nb\n")
    );
    assert_eq!(run(&["a", "b"], true), Ok(()));
    assert_eq!(run(&["a", "b"], false), Ok(()));
    for is_update in [true, false] {
        assert!(
            run(&["a", "renamed"], is_update)
                .unwrap_err()
                .ends_with("delete them:\nb\n")
        );
    }
    assert_eq!(
        run(&["a", "b"], false),
        Ok(()),
        "a failed update changes nothing"
    );
}
