//! Compares the records that a topic's consumer has read with those that the producers have sent.

use std::collections::{HashMap, HashSet};

use super::backlog::{Fate, Sent};
use super::clients::{CLIENTS, Client};

/// A way in which a record's outcome differs from the one that the manual states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// The consumer has not received a record that should have been delivered.
    Lost,
    /// The consumer has received an oversized record that should have been refused or diverted.
    NotStopped,
    /// The producer was told the wrong result.
    Misreported,
    /// An idempotent producer's record has been read twice, or after a later one.
    OutOfSequence,
}

/// The state of one topic: the records that its consumer has read, and those that are still
/// expected.
#[derive(Default)]
pub struct Ledger {
    read: HashSet<String>,
    /// For each backlog of an idempotent producer, the index of the record that was read last.
    last: HashMap<String, usize>,
    /// The diverted records that have not been read yet.
    pub waiting: HashSet<String>,
    /// The producer of each record that was out of sequence.
    pub out_of_sequence: Vec<Client>,
}

impl Ledger {
    /// Processes the next line of the consumer's output.
    pub fn receive(&mut self, line: &str) {
        self.read.insert(line.to_owned());
        // A redriven record may arrive out of order, but only once.
        if self.waiting.remove(line) {
            return;
        }
        // Some records have no id: placeholders, and records that were produced by a guide's own
        // commands.
        let Some((backlog, rest)) = line.rsplit_once('-') else {
            return;
        };
        let mut idempotent = CLIENTS.into_iter().filter(|client| client.is_idempotent());
        if let Some(client) = idempotent.find(|client| backlog.ends_with(&format!("{client:?}"))) {
            let index = rest.split(' ').next().unwrap().parse().unwrap();
            if self.last.insert(backlog.to_owned(), index) >= Some(index) {
                self.out_of_sequence.push(client);
            }
        }
    }

    /// Returns how a record's outcome differs from the expected one, or `None` if it is as
    /// expected. `fate` is the outcome that the manual states for this client's oversized records.
    pub fn judge(&self, client: Client, fate: Fate, record: &Sent) -> Option<Harm> {
        let is_read = self.read.contains(&record.line);
        let is_told_of_failure = record.has_failed || !client.has_acks();
        match fate {
            Fate::Refused | Fate::Diverted if record.is_oversized && is_read => {
                Some(Harm::NotStopped)
            }
            Fate::Refused if record.is_oversized => {
                (!is_told_of_failure).then_some(Harm::Misreported)
            }
            Fate::Diverted if record.is_oversized => record.has_failed.then_some(Harm::Misreported),
            Fate::Refused
                if record.is_near_oversized && is_told_of_failure && client != Client::Java =>
            {
                None
            }
            _ if !is_read => Some(Harm::Lost),
            _ => record.has_failed.then_some(Harm::Misreported),
        }
    }
}

#[test]
fn an_idempotent_producers_records_must_arrive_once_and_in_order() {
    let faults = |lines: &[&str]| {
        let mut ledger = Ledger::default();
        ledger.waiting.insert("1-Java-1 300000".to_owned());
        lines.iter().for_each(|line| ledger.receive(line));
        ledger.out_of_sequence
    };
    let first = "1-Java-0 1000";
    let diverted = "1-Java-1 300000";
    let last = "1-Java-2 1000";
    assert_eq!(
        faults(&[first, "placeholder 12", last, "2-Java-0 1000", diverted]),
        []
    );
    assert_eq!(faults(&[first, first]), [Client::Java]);
    assert_eq!(faults(&[last, first]), [Client::Java]);
    assert_eq!(faults(&[first, last, diverted, diverted]), [Client::Java]);
    assert_eq!(
        faults(&["1-FranzGo-7 1000", "1-FranzGo-7 1000"]),
        [Client::FranzGo]
    );
    assert_eq!(faults(&["1-Sarama-7 1000", "1-Sarama-7 1000"]), []);
}
