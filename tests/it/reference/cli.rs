//! Generates `docs/reference/cli.md` from the command tree.

use std::cmp::Reverse;

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command};
use sizegate::cli::Cli;

use super::{generated, markdown};

/// Lists `command` and its descendants, parents first.
fn descendants(command: &Command) -> Vec<&Command> {
    let children = command
        .get_subcommands()
        .filter(|child| child.get_name() != "help" && !child.is_hide_set());
    let mut commands = vec![command];
    commands.extend(children.flat_map(descendants));
    commands
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn plain(text: Option<&StyledStr>) -> String {
    text.map_or_default(ToString::to_string)
}

/// Formats help text as paragraphs, in which indented lines become code blocks.
fn paragraphs(help: &str) -> String {
    let is_indented = |line: &str| line.starts_with("  ");
    let mut page = String::new();
    for paragraph in help.split("\n\n") {
        let lines: Vec<&str> = paragraph.lines().collect();
        for block in lines.chunk_by(|a, b| is_indented(a) == is_indented(b)) {
            if is_indented(block[0]) {
                let code: Vec<&str> = block.iter().map(|line| &line[2..]).collect();
                page += &format!("```text\n{}\n```\n\n", code.join("\n"));
            } else {
                page += &format!("{}\n\n", markdown::inline(&block.join(" ")));
            }
        }
    }
    page
}

fn argument(arg: &Arg) -> [String; 2] {
    let short = arg.get_short().map(|short| format!("-{short}"));
    let name = short.into_iter().chain([arg.to_string()]);
    let mut text = markdown::sentence(&plain(arg.get_long_help().or(arg.get_help())));
    let mut add = |label: &str, items: Vec<String>| {
        if !items.is_empty() {
            text += &format!(" {label}: {}.", markdown::code_list(items));
        }
    };
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values = values.iter().filter(|value| !value.is_hide_set());
        add("Values", values.map(|it| it.get_name().into()).collect());
        let defaults = arg.get_default_values().iter().filter(|it| !it.is_empty());
        add(
            "Default",
            defaults.map(|it| it.display().to_string()).collect(),
        );
    }
    let variable = arg.get_env().into_iter();
    add(
        "Environment",
        variable.map(|it| it.display().to_string()).collect(),
    );
    let aliases = arg.get_all_aliases().unwrap_or_default().into_iter();
    add("Alias", aliases.map(|alias| format!("--{alias}")).collect());
    [markdown::code_list(name), text]
}

/// Returns the rows of a command's arguments, the positional ones first.
fn arguments(command: &Command) -> Vec<[String; 2]> {
    let mut arguments: Vec<&Arg> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help))
        .collect();
    arguments.sort_by_key(|arg| !arg.is_positional());
    arguments.into_iter().map(argument).collect()
}

/// Returns the flags that have the same description in several commands. If a flag has more than
/// one such description, only the most frequent is kept.
fn shared_flags(commands: &[&Command]) -> Vec<[String; 2]> {
    let rows = Vec::from_iter(commands.iter().flat_map(|command| arguments(command)));
    let count = |row: &[String; 2]| rows.iter().filter(|other| *other == row).count();
    let is_shared = |row: &&[String; 2]| row[0].starts_with("`-") && count(row) > 1;
    let mut shared = Vec::from_iter(rows.iter().filter(is_shared).cloned());
    shared.sort_by_key(|row| (row[0].clone(), Reverse(count(row))));
    shared.dedup_by_key(|row| row[0].clone());
    shared
}

fn section(command: &Command, shared: &[[String; 2]]) -> String {
    let about = plain(command.get_long_about().or(command.get_about()));
    let (summary, details) = about.split_once("\n\n").unwrap_or((&about, ""));
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").lines().map(str::trim);
    let (common, own): (Vec<_>, Vec<_>) = arguments(command)
        .into_iter()
        .partition(|row| shared.contains(row));
    let long_names = common.iter().map(|[name, _]| {
        let mut words = name.split(['`', ' ']);
        words
            .find(|word| word.starts_with("--"))
            .unwrap()
            .to_owned()
    });
    let common = if common.is_empty() {
        String::new()
    } else {
        format!(
            "[Shared flags](#shared-flags): {}\n\n",
            markdown::code_list(long_names)
        )
    };
    let after = plain(command.get_after_long_help().or(command.get_after_help()));
    format!(
        "## {}\n\n{}\n\n{}```text\n{}\n```\n\n{}{common}{}",
        full_name(command),
        markdown::sentence(summary),
        paragraphs(details),
        usage.collect::<Vec<_>>().join("\n"),
        markdown::table(["Argument", "Description"], own.into_iter()),
        paragraphs(&after),
    )
}

#[test]
fn the_command_line_reference_is_current() {
    let mut definition = Cli::definition();
    definition.build();
    let commands = descendants(&definition);
    let index = commands.iter().skip(1).map(|command| {
        let name = full_name(command);
        let short_name = name.trim_start_matches("sizegate ");
        [
            format!("[`{short_name}`](#{})", name.replace(' ', "-")),
            markdown::sentence(&plain(command.get_about())),
        ]
    });
    let mut page = markdown::table(["Command", "Description"], index);
    let shared = shared_flags(&commands);
    page += "## Shared flags\n\n";
    page += &markdown::table(["Flag", "Description"], shared.iter().cloned());
    page.extend(
        commands
            .into_iter()
            .map(|command| section(command, &shared)),
    );
    generated::check_page("cli", &page);
}
