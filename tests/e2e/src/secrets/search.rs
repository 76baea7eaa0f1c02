//! Searches text for fragments of a secret, in the encodings in which programs print bytes.

use std::collections::HashSet;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;

/// The length of a fragment. It is long enough that a fragment of a random secret does not appear
/// in an output by chance.
const PIECE_BYTES: usize = 6;

static DECIMAL: LazyLock<Regex> = LazyLock::new(|| Regex::new("[0-9]+").unwrap());
static HEX: LazyLock<Regex> = LazyLock::new(|| Regex::new("[0-9a-fA-F]{2,}").unwrap());
static BASE64: LazyLock<Regex> = LazyLock::new(|| Regex::new("[0-9a-zA-Z+/]{8,}").unwrap());

/// The set of all fragments of the added secrets.
#[derive(Default)]
pub struct Pieces(HashSet<Vec<u8>>);

impl Pieces {
    pub fn add(&mut self, secret: &[u8]) {
        self.0
            .extend(secret.windows(PIECE_BYTES).map(<[u8]>::to_vec));
    }

    pub fn occur_in(&self, text: &str) -> bool {
        decodings(text).iter().any(|bytes| {
            bytes
                .windows(PIECE_BYTES)
                .any(|piece| self.0.contains(piece))
        })
    }

    #[track_caller]
    pub fn assert_absent(&self, text: &str, case: &str) {
        assert!(!self.occur_in(text), "{case}: a secret appears in:\n{text}");
    }
}

fn decodings(text: &str) -> Vec<Vec<u8>> {
    let runs = |pattern: &Regex| {
        pattern
            .find_iter(text)
            .map(|run| run.as_str())
            .collect::<Vec<_>>()
    };
    let hex = |run: &str| -> Vec<u8> {
        let pairs = (0..run.len().saturating_sub(1)).step_by(2);
        pairs
            .map(|at| u8::from_str_radix(&run[at..at + 2], 16).unwrap())
            .collect()
    };
    let mut all = vec![
        text.as_bytes().to_vec(),
        // UTF-16 that is printed as text has a NUL between its characters.
        text.replace("\\u0000", "")
            .replace("\\0", "")
            .replace('\0', "")
            .into_bytes(),
        runs(&DECIMAL)
            .iter()
            .filter_map(|number| number.parse().ok())
            .filter(|byte| *byte != 0)
            .collect(),
        runs(&HEX).into_iter().flat_map(hex).collect(),
    ];
    for run in runs(&BASE64) {
        for skipped in 0..4 {
            let rest = &run[skipped..];
            all.extend(STANDARD.decode(&rest[..rest.len() / 4 * 4]));
        }
    }
    all
}

#[test]
fn a_fragment_of_a_secret_is_found_in_each_encoding() {
    let mut pieces = Pieces::default();
    pieces.add(b"q7Rz0pLw3XkV9mTb");
    let piece = b"Rz0pLw3Xk";
    for encoded in [
        "Rz0pLw3Xk".to_owned(),
        format!("{piece:?}"),
        format!("{piece:02x?}"),
        piece.iter().map(|byte| format!("{byte:02X}")).collect(),
        STANDARD.encode(piece),
        STANDARD.encode(b"id:Rz0pLw3Xk"),
    ] {
        assert!(pieces.occur_in(&format!("error: {encoded}.")), "{encoded}");
    }
    assert!(!pieces.occur_in("listener.tls.key_file: `F` is not valid PEM"));
}
