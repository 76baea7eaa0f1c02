//! Follows the guide to families.

use sizegate_test_support::guide::Guide;

use crate::external::rehearsals::reader::Reader;

/// The retry and dead-letter topics of `orders`.
pub const MEMBERS: [&str; 2] = ["orders-retry-0", DEAD_LETTERS];
pub const DEAD_LETTERS: &str = "orders-dlt";

pub fn follow(reader: &mut Reader) {
    reader.read(&Guide::read("docs/families.md"), |reader, mut step| match step.title.as_str() {
        "Families" | "With and without a declaration" | "Members accept what their main topic holds" => {}
        "Declaring a family" => {
            reader.edit(|file| file.push_str(&step.take("yaml")));
            let checked = reader.terminal.follow(&mut step, 0);
            assert!(MEMBERS.iter().all(|member| checked.contains(member)), "{checked}");
            // `check` must also accept the largest limit that the guide mentions.
            let (_, largest) = step.text.split_once("`record_bytes` can be up to ").unwrap();
            let largest = largest.split_once(" bytes").unwrap().0.replace(',', "");
            let script = format!("sed s/128KiB/{largest}/ sizegate.yaml > largest.yaml\nsizegate check -c largest.yaml --cluster");
            reader.terminal.run(&script, 0);
        }
        "Aligning limits" => drop(reader.terminal.follow(&mut step, 0)),
        _ => step.unknown(),
    });
}
