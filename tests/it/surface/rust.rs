//! Records the public Rust items, so that each addition is visible in review. `make compat` guards them against removal.
//!
//! A snapshot entry lists the crate, kind and name of a `pub` item, followed by a count if several items have the same
//! entry. The `unreachable_pub` lint ensures that every `pub` item is really exported.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use regex::Regex;
use sizegate_test_support::programs::repo;

static ITEM: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)^\s*pub (?:const |async )*(fn|struct|enum|trait|type|const|static|mod) (\w+)")
        .unwrap()
});

fn add_files(package: &str, directory: &Path, files: &mut Vec<(String, PathBuf)>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        // Release builds do not include the simulation modules.
        if path.file_stem().is_some_and(|stem| stem == "simulation") {
            continue;
        }
        if path.is_dir() {
            add_files(package, &path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push((package.to_owned(), path));
        }
    }
}

/// Returns the product's source files, each with the name of its package.
pub fn source_files() -> Vec<(String, PathBuf)> {
    let mut files = Vec::new();
    add_files("sizegate", &repo().join("src"), &mut files);
    for package in fs::read_dir(repo().join("crates")).unwrap() {
        let package = package.unwrap();
        let name = package.file_name().into_string().unwrap();
        add_files(&name, &package.path().join("src"), &mut files);
    }
    files
}

#[test]
fn public_items_match_their_snapshot() {
    let mut items = BTreeMap::<String, usize>::new();
    for (package, path) in source_files() {
        for item in ITEM.captures_iter(&fs::read_to_string(path).unwrap()) {
            *items
                .entry(format!("{package} {} {}", &item[1], &item[2]))
                .or_default() += 1;
        }
    }
    let line = |(item, count): (String, usize)| match count {
        1 => format!("{item}\n"),
        _ => format!("{item} ({count})\n"),
    };
    let current: String = items.into_iter().map(line).collect();
    let file = repo().join("tests/data/surface/rust.txt");
    if std::env::var_os("SIZEGATE_UPDATE_SURFACE").is_some() {
        fs::write(&file, &current).unwrap();
    }
    assert!(
        fs::read_to_string(file).unwrap() == current,
        "The public Rust items have changed. Make new ones private if you can; otherwise run `make update-surface`."
    );
}

fn claim_check(store: &Path) -> sizegate::config::ClaimCheck {
    let secret = sizegate_test_support::fixtures::tickets::SECRET;
    let file = store.join("sizegate.yaml");
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['127.0.0.1:1']}}\n\
         claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{secret}'}}]}}\n",
        store.display()
    );
    fs::write(&file, yaml).unwrap();
    let config = sizegate::config::load(Some(&file), &Default::default(), &Default::default());
    config.unwrap().claim_check.unwrap()
}

#[test]
fn the_store_methods_work_with_and_without_their_traits() {
    let directory = tempfile::tempdir().unwrap();
    let claim_check = claim_check(directory.path());
    let s3: sizegate::claim::StoreUri = "s3://bucket".parse().unwrap();

    assert!(claim_check.open_store().is_ok());
    assert!(s3.has_option("region") && !s3.has_option("colour"));

    assert!(sizegate::config::ClaimCheckExt::open_store(&claim_check).is_ok());
    assert!(sizegate::claim::StoreUriExt::has_option(&s3, "region"));
    assert!(!sizegate::claim::StoreUriExt::has_option(
        &claim_check.store,
        "region"
    ));
}
