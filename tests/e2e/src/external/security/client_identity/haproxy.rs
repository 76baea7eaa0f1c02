//! Runs a real HAProxy in TCP mode.

use std::fmt::Write as _;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::{eventually, programs, toolchain};

/// A running HAProxy, which is stopped when this is dropped.
pub struct Haproxy {
    _process: Supervised,
}

impl Haproxy {
    /// Starts HAProxy. Each route is a loopback port and a target. The target is an address,
    /// optionally followed by options of HAProxy's `server` keyword.
    pub fn start(routes: &[(u16, String)]) -> Self {
        Self::start_with(routes, "")
    }

    /// Starts HAProxy like [`Self::start`], with these options of its `bind` keyword.
    pub fn start_with(routes: &[(u16, String)], bind_options: &str) -> Self {
        toolchain::require("HAProxy");
        let mut config =
            "global\n  nbthread 1\n  maxconn 100\ndefaults\n  mode tcp\n  timeout connect 60s\n  \
                          timeout client 300s\n  timeout server 300s\n"
                .to_owned();
        for (port, server) in routes {
            writeln!(
                config,
                "listen port{port}\n  bind 127.0.0.1:{port} {bind_options}\n  server target {server}"
            )
            .unwrap();
        }
        let dir = new_dir("haproxy");
        let file = dir.join("haproxy.cfg");
        std::fs::write(&file, config).unwrap();
        let mut command = Command::new(programs::script("install/debian.sh", &["haproxy"]));
        command.arg("-db").arg("-f").arg(file);
        let process = Supervised::spawn(&command, &dir);
        for (port, _) in routes {
            eventually(Duration::from_mins(1), "HAProxy listens", || {
                assert!(process.is_running(), "{}", process.output_tail());
                TcpStream::connect(("127.0.0.1", *port)).ok()
            });
        }
        Self { _process: process }
    }
}
