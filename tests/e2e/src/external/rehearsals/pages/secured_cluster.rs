//! Follows the guide to TLS and SASL.

use sizegate_test_support::guide::Guide;

use crate::external::rehearsals::reader::Reader;

pub fn follow(reader: &mut Reader) {
    reader.read(
        &Guide::read("docs/secured-cluster.md"),
        |reader, mut step| match step.title.as_str() {
            "TLS and SASL" | "Prerequisites" | "Permissions" => {}
            "Setting up" => {
                reader.create_file(&step.take("yaml"));
                reader.terminal.follow(&mut step, 0);
                reader.start_sizegate(&step.take("sh"));
                let terminal = &reader.terminal;
                let properties = terminal.local(&step.take("properties"));
                std::fs::write(terminal.dir.join("client.properties"), properties).unwrap();
                // The console producer is expected to fail, so `set +e` lets the next command run
                // anyway.
                let output = terminal.run(&format!("set +e\n{}", step.take("sh")), 0);
                terminal.compare(&mut step, &output);
            }
            _ => step.unknown(),
        },
    );
}
