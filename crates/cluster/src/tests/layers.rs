//! Checks the direction of the imports between this crate's folders, as `lib.rs` describes it.

use std::fs;
use std::path::Path;

const ROWS: [&[&str]; 6] = [
    &["atomic_instant", "clock", "generation", "timeouts"],
    &["client"],
    &["topology"],
    &["cache"],
    &["control_plane"],
    &["producer", "reader", "commands"],
];

/// Returns the text of a file, or of all files below a folder.
fn source(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .map(|entry| source(&entry.unwrap().path()))
            .collect(),
        Err(_) => fs::read_to_string(path).unwrap_or_default(),
    }
}

#[test]
fn a_folder_imports_only_those_in_the_rows_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for (row, modules) in ROWS.iter().enumerate() {
        for module in *modules {
            let text = fs::read_to_string(root.join(format!("{module}.rs"))).unwrap()
                + &source(&root.join(module));
            let later = ROWS[row.max(1)..]
                .concat()
                .into_iter()
                .filter(|it| it != module);
            let handle = (row < 4).then_some("handle");
            for other in later.chain(handle) {
                assert!(
                    !text.contains(&format!("crate::{other}")),
                    "{module} imports {other}"
                );
            }
        }
    }
}
