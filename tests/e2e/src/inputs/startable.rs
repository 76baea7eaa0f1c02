//! Tests that `check` validates a store without leaving changes behind.

use super::{Folder, MINIMAL};

pub fn claim_check(store: &str) -> String {
    format!(
        "{MINIMAL}claim_check:\n  {store}\n  keys: [{{id: k1, secret: {}}}]\n",
        "s".repeat(32)
    )
}

#[test]
fn check_leaves_no_folder_behind_and_keeps_one_that_exists() {
    let folder = Folder::new();
    folder.shell("mkdir empty");
    for store in ["empty", "empty/new/claims"] {
        folder.accepted(claim_check(&format!(
            "store: file://{}",
            folder.path(store)
        )));
        assert_eq!(
            std::fs::read_dir(folder.0.join("empty")).unwrap().count(),
            0
        );
    }
}
