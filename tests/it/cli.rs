//! Tests the command-line definition: its consistency, the examples in its help, and shell
//! completions.

use std::process::Command;

use clap::CommandFactory;
use sizegate::cli::{Cli, completions};
use sizegate_test_support::fixtures::cli::{err, file, out, sizegate};

#[test]
fn every_help_text_carries_an_example_that_parses() {
    fn visit(command: &mut clap::Command, found: &mut Vec<String>) {
        let help = command.render_long_help().to_string();
        let (_, examples) = help
            .split_once("\nExample")
            .unwrap_or_else(|| panic!("no example:\n{help}"));
        let lines = examples
            .lines()
            .filter_map(|line| Some(&line[line.find("sizegate ")?..]));
        found.extend(
            lines
                .filter(|line| !line.contains('=') || line.contains("--"))
                .map(str::to_owned),
        );
        for command in command
            .get_subcommands_mut()
            .filter(|command| command.get_name() != "help")
        {
            visit(command, found);
        }
    }
    let mut found = Vec::new();
    visit(&mut Cli::command(), &mut found);
    assert!(found.len() >= 6, "{found:?}");
    for line in found {
        let words = line
            .split(['|', '>', '<'])
            .next()
            .unwrap_or_default()
            .split_whitespace()
            .map(|word| word.trim_matches('\''));
        assert!(Cli::command().try_get_matches_from(words).is_ok(), "{line}");
    }
}

#[test]
fn the_command_line_definition_passes_claps_assertions() {
    Cli::command().debug_assert();
}

#[test]
fn completions_know_every_command_and_option() {
    use clap_complete::Shell;
    for shell in [
        Shell::Bash,
        Shell::Zsh,
        Shell::Fish,
        Shell::PowerShell,
        Shell::Elvish,
    ] {
        let script = completions::script(shell);
        for word in [
            "run",
            "check",
            "completions",
            "bootstrap-servers",
            "drain-timeout",
            "workers",
            "output",
            "config",
        ] {
            assert!(script.contains(word), "{shell}: {word}");
        }
    }
    let output = sizegate(&["completions", "bash"], &[]);
    assert_eq!(
        (output.status.code(), out(&output)),
        (Some(0), completions::script(Shell::Bash))
    );
}

#[test]
fn the_bash_completion_completes() {
    let (dir, _) = file("");
    let script = dir.path().join("sizegate.bash");
    std::fs::write(&script, completions::script(clap_complete::Shell::Bash)).expect("a file");
    let typed = "source \"$1\"; COMP_WORDS=(sizegate run --dr); COMP_CWORD=2; _sizegate sizegate --dr run; echo \"${COMPREPLY[@]}\"";
    let output = Command::new("bash")
        .args(["-c", typed, "bash"])
        .arg(&script)
        .output()
        .expect("bash runs");
    assert_eq!(out(&output).trim(), "--drain-timeout", "{}", err(&output));
}

/// Clap wraps help text to the terminal's width, so a hard line break inside a paragraph would
/// leave a few words on their own line.
#[test]
fn help_paragraphs_have_no_hard_line_breaks_and_lists_fit_80_columns() {
    fn visit(command: &clap::Command) {
        let help = command.get_after_help().expect("examples").to_string();
        for block in help.split("\n\n") {
            for line in block.lines().skip(1) {
                assert!(line.starts_with("  "), "a hard line break: {block}");
                assert!(line.chars().count() <= 80, "too long: {line}");
            }
        }
        command.get_subcommands().for_each(visit);
    }
    visit(&Cli::command());
}
