//! Checks the types of exported fields. Changing one breaks programs that read the field, even in a non-exhaustive struct.

use std::any::type_name_of_val;
use std::fs;
use std::sync::LazyLock;

use quote::ToTokens as _;
use regex::Regex;
use sizegate_protocol::batch::RecordSizes;
use sizegate_protocol::inspect::ContentLimits;
use syn::{Fields, Item, Visibility};

use super::rust::source_files;
use super::snapshot::{self, Entries};

/// Normalises a type name by removing insignificant spaces and module paths, so that changing an import does
/// not change the snapshot.
fn plain(written: &str) -> String {
    static NOISE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\w+ ?:: ?|\B | \B").unwrap());
    NOISE.replace_all(written, "").into_owned()
}

fn describe_fields(owner: &str, fields: &Fields, are_all_public: bool) -> Vec<String> {
    let all = fields.iter().zip(fields.members());
    let public =
        all.filter(|(field, _)| are_all_public || matches!(field.vis, Visibility::Public(_)));
    let described = public.map(|(field, name)| {
        let written = field.ty.to_token_stream().to_string();
        format!("{owner}.{}: {}", name.to_token_stream(), plain(&written))
    });
    described.collect()
}

/// Returns an entry for each exported field that an item declares.
fn describe(item: &Item) -> Vec<String> {
    match item {
        Item::Struct(item) if matches!(item.vis, Visibility::Public(_)) => {
            describe_fields(&item.ident.to_string(), &item.fields, false)
        }
        Item::Enum(item) if matches!(item.vis, Visibility::Public(_)) => {
            let variants = item.variants.iter().flat_map(|variant| {
                let owner = format!("{}::{}", item.ident, variant.ident);
                describe_fields(&owner, &variant.fields, true)
            });
            variants.collect()
        }
        Item::Mod(module) => {
            let items = module.content.iter().flat_map(|(_, items)| items);
            items.flat_map(describe).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn no_exported_field_changes_its_type() {
    // A macro declares these structs, so the parser cannot see them and their compiled types are inspected instead.
    // `record_bytes` represents all per-record size fields, because they have the same type.
    let (limits, sizes) = (ContentLimits::default(), RecordSizes::default());
    let of_gates = [
        (
            "ContentLimits.record_bytes",
            type_name_of_val(&limits.record_bytes),
        ),
        (
            "ContentLimits.uncompressed_bytes",
            type_name_of_val(&limits.uncompressed_bytes),
        ),
        ("ContentLimits.ratio", type_name_of_val(&limits.ratio)),
        (
            "RecordSizes.record_bytes",
            type_name_of_val(&sizes.record_bytes),
        ),
    ];
    let of_gates = of_gates.map(|(field, name)| format!("protocol {field}: {}", plain(name)));
    let mut entries = Entries::from_iter(of_gates);
    for (package, path) in source_files() {
        let file = syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap();
        let described = file.items.iter().flat_map(describe);
        entries.extend(described.map(|entry| format!("{package} {entry}")));
    }
    snapshot::check("field_types", &entries);
}

#[test]
fn only_exported_fields_are_recorded_and_without_their_module_paths() {
    let source = "
        #[non_exhaustive] pub struct Mixed { pub a: Option<std::sync::Arc<str>>, b: u8 }
        pub(crate) struct Internal { pub a: u8 }
        mod inner { pub enum Event { Plain, At { ms: u64 }, Named(&'static str) } }
    ";
    let file = syn::parse_file(source).unwrap();
    assert_eq!(
        Vec::from_iter(file.items.iter().flat_map(describe)),
        [
            "Mixed.a: Option<Arc<str>>",
            "Event::At.ms: u64",
            "Event::Named.0: &'static str"
        ]
    );
}
