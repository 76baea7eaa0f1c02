//! A reference decoder for Produce requests.

use crate::cursor::Cursor;

#[derive(Debug, PartialEq)]
pub struct Partition<'a> {
    /// The topic's name or id.
    pub topic: &'a [u8],
    pub index: i64,
    pub records: Option<&'a [u8]>,
}

pub struct Request<'a> {
    /// The bytes from the API key to the timeout.
    pub header: &'a [u8],
    pub partitions: Vec<Partition<'a>>,
    /// The bytes after the last field.
    pub trailing: &'a [u8],
}

impl<'a> Request<'a> {
    /// Decodes a request without its length prefix.
    pub fn decode(request: &'a [u8]) -> Self {
        let mut r = Cursor(request);
        let (_api_key, version, _correlation_id) = (r.int(2), r.int(2), r.int(4));
        let flexible = version >= 9;
        let _client_id = r.bytes(false, 2);
        r.skip_tags(flexible);
        let _transactional_id = (version >= 3).then(|| r.bytes(flexible, 2));
        let (_acks, _timeout_ms) = (r.int(2), r.int(4));
        let header = &request[..request.len() - r.0.len()];
        let mut partitions = Vec::new();
        for _ in 0..r.length(flexible, 4).unwrap() {
            let topic = if version >= 13 {
                r.take(16)
            } else {
                r.bytes(flexible, 2).unwrap()
            };
            for _ in 0..r.length(flexible, 4).unwrap() {
                partitions.push(Partition {
                    topic,
                    index: r.int(4),
                    records: r.bytes(flexible, 4),
                });
                r.skip_tags(flexible);
            }
            r.skip_tags(flexible);
        }
        r.skip_tags(flexible);
        Self {
            header,
            partitions,
            trailing: r.0,
        }
    }
}
