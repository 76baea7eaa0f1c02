//! Checks that the oracle detects each kind of violation.

use super::*;

/// The files of a correct run, into which a test introduces a violation.
struct Run {
    dir: tempfile::TempDir,
}

impl Run {
    /// Creates a run in which each producer sends a record of 900 bytes. All producers except one
    /// also send a record of 6,500 bytes, which is refused or diverted.
    fn new() -> Self {
        let run = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        let mut stored = String::new();
        let mut offsets: HashMap<&str, usize> = HashMap::new();
        for Writer { name, topic, .. } in WRITERS {
            let offset = offsets.entry(topic).or_default();
            stored += &format!("{topic} 0 {offset} {name} 0 900\n");
            let mut fates = format!("0 900 0 110 120 {offset} ok\n");
            if topic == DIVERTING {
                stored += &format!("{SIDE} 0 {offset} {name} 1 6500\n");
                fates += "1 6500 0 110 120 7 ok\n";
            } else if topic == REPLACING {
                stored += &format!("{topic} 0 1 {PLACEHOLDER}14\n{SIDE} 0 2 {name} 1 6500\n");
                fates += "1 6500 0 110 120 1 ok\n";
            } else if name.ends_with("-without-acks") {
                fates += "1 6500 0 130 140 -1 ok\n";
            } else if !name.ends_with("-within") {
                fates += "1 6500 0 130 140 -1 size\n";
            }
            run.write(name, &fates);
            *offset += 1;
        }
        for (name, _) in READERS {
            run.write(name, &stored);
        }
        run.write("stored", &stored);
        run
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn change(&self, name: &str, change: impl FnOnce(String) -> String) {
        let text = std::fs::read_to_string(self.dir.path().join(name)).unwrap();
        self.write(name, &change(text));
    }

    /// Adds a record that every consumer has read.
    fn store_and_read(&self, line: &str) {
        for name in READERS.map(|(name, _)| name).iter().chain(&["stored"]) {
            self.change(name, |text| text + line);
        }
    }

    fn verdicts(&self) -> Vec<String> {
        let window = Window {
            from: 100,
            until: 200,
            limit: LIMITS[0],
        };
        verdicts(&Evidence {
            dir: self.dir.path().to_path_buf(),
            windows: [vec![window], vec![window]],
            healthy: vec![0..50, 100..200],
            drains: vec![50],
        })
    }
}

#[test]
fn the_oracle_accepts_a_correct_run_and_detects_each_kind_of_violation() {
    assert_eq!(Run::new().verdicts(), Vec::<String>::new());
    type Change = fn(&Run);
    let cases: [(&str, Change); 20] = [
        ("java-replacing: acknowledged and not there", |run| {
            run.change("java-replacing", |text| {
                text.replace("120 1 ok", "120 0 ok")
            });
        }),
        ("1 placeholders have no record", |run| {
            run.store_and_read("replacing 0 2 placeholder 0 14\n")
        }),
        ("lost without a fault", |run| {
            run.change("java-without-acks", |text| text + "2 100 0 105 105 -1 ok\n")
        }),
        ("written before a drain and lost", |run| {
            run.change("java-without-acks", |text| text + "2 100 0 49 49 -1 ok\n")
        }),
        ("1 records were lost just before a fault", |run| {
            run.change("java-without-acks", |text| text + "2 100 0 150 150 -1 ok\n")
        }),
        ("java-diverting: acknowledged and not there", |run| {
            run.change("java-diverting", |text| text + "2 6001 0 150 160 -1 ok\n");
        }),
        ("java-diverting: acknowledged and not there", |run| {
            // The copy is truncated.
            run.change("stored", |text| text.replace("1 6500", "1 6499"));
        }),
        ("java-diverting: let through above 6000", |run| {
            run.store_and_read("diverting 0 2 java-diverting 1 6500\n");
        }),
        ("diverted within 6000", |run| {
            run.store_and_read("diverting.oversized 0 3 java-diverting 0 900\n");
        }),
        ("refused instead of diverted", |run| {
            run.change("java-diverting", |text| text + "2 6001 0 150 160 -1 size\n");
        }),
        ("nothing was diverted", |run| {
            run.write("java-diverting", "0 900 0 110 120 0 ok\n");
        }),
        ("acknowledged and not there", |run| {
            run.change("java", |text| text + "2 100 0 150 160 99 ok\n");
        }),
        ("acknowledged and not there", |run| {
            // Another producer's record has that offset.
            run.change("java", |text| text.replace("120 0 ok", "120 1 ok"));
        }),
        ("doubled", |run| {
            run.store_and_read("ruled 0 6 java 0 900\n")
        }),
        ("let through above 6000", |run| {
            run.change("java", |text| text + "2 6001 0 150 160 6 ok\n");
            run.store_and_read("ruled 0 6 java 2 6001\n");
        }),
        ("is stored", |run| {
            run.store_and_read("ruled 0 6 java 7 12001\n")
        }),
        ("refused within 6000", |run| {
            run.change("java", |text| text + "2 6000 0 150 160 -1 size\n");
        }),
        ("refused and stored", |run| {
            run.store_and_read("ruled 0 6 java 1 6500\n")
        }),
        ("never read", |run| {
            run.change("group-java", |_| String::new())
        }),
        ("group-java: got", |run| {
            run.change("group-java", |text| {
                text.replace("java 0 900", "java 0 901")
            });
        }),
    ];
    for (words, change) in cases {
        let run = Run::new();
        change(&run);
        let wrong = run.verdicts();
        assert!(
            wrong.iter().any(|line| line.contains(words)),
            "{words}: {wrong:?}"
        );
    }
    // While the limit changes, either verdict is correct.
    let run = Run::new();
    run.change("java", |text| text + "2 6001 0 190 210 6 ok\n");
    run.store_and_read("ruled 0 6 java 2 6001\n");
    assert_eq!(run.verdicts(), Vec::<String>::new());
}
