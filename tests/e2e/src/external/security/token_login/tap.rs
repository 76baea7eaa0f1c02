//! A relay that records the SASL messages sent to a broker.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest};
use kafka_protocol::protocol::{Decodable as _, decode_request_header_from_buffer};
use sizegate_test_support::lock;

/// The SASL messages of each connection.
type Messages = Mutex<Vec<Vec<String>>>;

pub(super) struct Tap {
    pub(super) address: String,
    messages: Arc<Messages>,
}

impl Tap {
    pub(super) fn before(broker: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let tap = Self {
            address: listener.local_addr().unwrap().to_string(),
            messages: Arc::default(),
        };
        let messages = Arc::clone(&tap.messages);
        thread::spawn(move || {
            for (number, client) in listener.incoming().flatten().enumerate() {
                lock(&messages).push(Vec::new());
                let upstream = TcpStream::connect(&broker).unwrap();
                let (mut from, mut to) =
                    (upstream.try_clone().unwrap(), client.try_clone().unwrap());
                thread::spawn(move || {
                    let _ = io::copy(&mut from, &mut to);
                    to.shutdown(Shutdown::Both)
                });
                let messages = Arc::clone(&messages);
                thread::spawn(move || {
                    let record = |message| lock(&messages)[number].push(message);
                    let _ = forward_requests(&client, &upstream, record);
                    upstream.shutdown(Shutdown::Both)
                });
            }
        });
        tap
    }

    /// Returns the messages of the connection that has sent the most.
    pub(super) fn longest_exchange(&self) -> Vec<String> {
        let messages = lock(&self.messages);
        let longest = messages.iter().max_by_key(|sent| sent.len());
        longest.cloned().unwrap_or_default()
    }
}

fn forward_requests(
    mut client: &TcpStream,
    mut broker: &TcpStream,
    record: impl Fn(String),
) -> io::Result<()> {
    loop {
        let mut length = [0; 4];
        client.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        client.read_exact(&mut frame)?;
        let mut body = Bytes::from(frame.clone());
        let header = decode_request_header_from_buffer(&mut body).unwrap();
        if header.request_api_key == ApiKey::SaslAuthenticate as i16 {
            let request = SaslAuthenticateRequest::decode(&mut body, header.request_api_version);
            record(String::from_utf8(request.unwrap().auth_bytes.to_vec()).unwrap());
        }
        broker.write_all(&[&length[..], &frame].concat())?;
    }
}
