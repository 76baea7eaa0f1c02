//! Checks the fields and variants of exported types that a program can construct or match exhaustively. Adding a field or
//! variant breaks such a program. `make compat` is not enough, because it covers only the types that an earlier release's
//! own programs use in this way.

use std::fmt::Debug;
use std::fs;

use sizegate_protocol::inspect::ContentLimits;
use sizegate_protocol::vocabulary::Gate;
use syn::parse::{ParseStream, Parser as _};
use syn::{Attribute, Fields, Ident, Item, Token, Variant, Visibility};

use super::rust::source_files;
use super::snapshot::{self, Entries};

/// The macros that declare exported types. [`describe`] parses each call of `labelled!`. For `gates!`, the test inspects the
/// compiled types instead.
const KNOWN_MACROS: [&str; 2] = ["labelled", "gates"];

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn sorted(names: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(Entries::from_iter(names)).join(" ")
}

/// Lists fields by name, or by position if they have no names.
fn field_names(fields: &Fields) -> String {
    sorted(fields.members().map(|member| match member {
        syn::Member::Named(name) => name.to_string(),
        syn::Member::Unnamed(position) => position.index.to_string(),
    }))
}

fn describe_enum<'a>(
    attributes: &[Attribute],
    name: &Ident,
    variants: impl Iterator<Item = &'a Variant> + Clone,
) -> Vec<String> {
    let names = sorted(variants.clone().map(|variant| variant.ident.to_string()));
    // Record a variant's fields even if its enum is non-exhaustive, because a program can still match those fields exhaustively.
    let with_fields =
        variants.filter(|variant| !variant.fields.is_empty() && is_exhaustive(&variant.attrs));
    let describe = |variant: &Variant| {
        let fields = field_names(&variant.fields);
        format!("variant {name}::{}: {fields}", variant.ident)
    };
    let whole = is_exhaustive(attributes).then(|| format!("enum {name}: {names}"));
    with_fields.map(describe).chain(whole).collect()
}

/// Parses the input of `labelled!`, whose labels have the syntax of discriminants.
fn describe_labelled(input: ParseStream<'_>) -> syn::Result<Vec<String>> {
    let (attributes, name) = (input.call(Attribute::parse_outer)?, input.parse()?);
    let body;
    syn::braced!(body in input);
    let variants = body.parse_terminated(|input| input.parse::<Variant>(), Token![,])?;
    Ok(describe_enum(&attributes, &name, variants.iter()))
}

/// Returns the entries for the types that an item declares.
fn describe(item: &Item) -> Vec<String> {
    match item {
        Item::Struct(item)
            if is_public(&item.vis)
                && is_exhaustive(&item.attrs)
                && item.fields.iter().all(|field| is_public(&field.vis)) =>
        {
            let entry = format!("struct {}: {}", item.ident, field_names(&item.fields));
            vec![entry.trim_end().to_owned()]
        }
        Item::Enum(item) if is_public(&item.vis) => {
            describe_enum(&item.attrs, &item.ident, item.variants.iter())
        }
        Item::Mod(module) => {
            let items = module.content.iter().flat_map(|(_, items)| items);
            items.flat_map(describe).collect()
        }
        Item::Macro(item) => {
            let tokens = &item.mac.tokens;
            if item.mac.path.segments.last().unwrap().ident == "labelled" {
                return describe_labelled.parse2(tokens.clone()).unwrap();
            }
            let is_known = |name: &Ident| KNOWN_MACROS.iter().any(|known| name == known);
            let text = tokens.to_string();
            assert!(
                item.ident.as_ref().is_some_and(is_known)
                    || !(text.contains("pub struct") || text.contains("pub enum")),
                "this test cannot see the types of a new macro: {text}"
            );
            Vec::new()
        }
        _ => Vec::new(),
    }
}

/// Describes a flat struct by its debug output.
fn describe_value(value: &impl Debug) -> String {
    let text = format!("{value:#?}");
    let name = text.split(' ').next().unwrap();
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    let fields = sorted(fields.map(|(field, _)| field.trim().to_owned()));
    format!("struct {name}: {fields}")
}

#[test]
fn no_exhaustive_type_gains_or_loses_a_member() {
    let gates = sorted(Gate::ALL.iter().map(|gate| format!("{gate:?}")));
    let of_gates = [
        format!("enum Gate: {gates}"),
        describe_value(&ContentLimits::default()),
        describe_value(&sizegate_protocol::batch::RecordSizes::default()),
    ];
    let mut entries = Entries::from_iter(of_gates.map(|entry| format!("protocol {entry}")));
    for (package, path) in source_files() {
        let file = syn::parse_file(&fs::read_to_string(path).unwrap()).unwrap();
        let described = file.items.iter().flat_map(describe);
        entries.extend(described.map(|entry| format!("{package} {entry}")));
    }
    // Each type has a single entry that lists all of its members. Adding a member therefore removes the old entry, and
    // `make update-surface` never accepts a removal.
    snapshot::check("types", &entries);
}

#[test]
fn only_the_members_that_a_program_must_name_are_recorded() {
    let source = r#"
        pub struct Open { pub b: u8, pub a: u8 }
        pub struct Pair(pub u8, pub u8);
        pub struct Private { pub a: u8, b: u8 }
        #[non_exhaustive] pub struct Growing { pub a: u8 }
        pub(crate) enum Internal { A }
        #[non_exhaustive] pub enum Event { Plain, At { ms: u8 }, #[non_exhaustive] Later { ms: u8 } }
        mod inner { pub enum Side { Right, Left(u8) } }
        labelled! { Mode { Observe = "observe", Enforce = "enforce" } }
        labelled! { #[non_exhaustive] Reason { Late = "late" } }
    "#;
    let file = syn::parse_file(source).unwrap();
    assert_eq!(
        Vec::from_iter(file.items.iter().flat_map(describe)),
        [
            "struct Open: a b",
            "struct Pair: 0 1",
            "variant Event::At: ms",
            "variant Side::Left: 0",
            "enum Side: Left Right",
            "enum Mode: Enforce Observe",
        ]
    );
}
