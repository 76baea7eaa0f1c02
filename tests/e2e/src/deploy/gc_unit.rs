//! Tests the command line of `sizegate-gc.service` with a stand-in for sizegate.

use std::fs;
use std::process::Command;

use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::repo;

/// Records its arguments, and exits with the next of the codes in `CODES`.
const STAND_IN: &str = r#"printf '%s|' "$@" >>calls; echo >>calls; exit "$(echo "$CODES" | cut -d ' ' -f "$(wc -l <calls)")""#;

#[test]
fn the_unit_repeats_an_unfinished_collection_and_fails_on_any_other_error() {
    let unit = fs::read_to_string(repo().join("deploy/systemd/sizegate-gc.service")).unwrap();
    let line = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart="));
    // A shell splits this line and `$GC_ARGS` as systemd does, which also turns `$$` into `$`.
    let line = line.unwrap().replace("$$", "$");
    let line = line.replace("/usr/local/bin/sizegate", "sh stand-in");
    for (codes, calls, status) in [("1 1 0", 3, 0), ("2", 1, 2), ("1 64", 2, 64), ("0", 1, 0)] {
        let dir = new_dir("gc-unit");
        fs::write(dir.join("stand-in"), STAND_IN).unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(&dir);
        shell.envs([("CODES", codes), ("GC_ARGS", "--trash-for 3d")]);
        assert_eq!(shell.status().unwrap().code(), Some(status), "{codes}");
        let call = "claim|gc|--apply|--config|/etc/sizegate/sizegate.yaml|--trash-for|3d|\n";
        assert_eq!(
            fs::read_to_string(dir.join("calls")).unwrap(),
            call.repeat(calls)
        );
    }
    assert!(!unit.contains("SuccessExitStatus"));
}
