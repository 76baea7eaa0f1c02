//! A relay that records the SASL messages sent to a broker.

use std::io;
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest};
use kafka_protocol::protocol::{Decodable as _, decode_request_header_from_buffer};
use sizegate_test_support::{lock, tcp};

/// The SASL messages of each connection.
type Messages = Mutex<Vec<Vec<String>>>;

pub(super) struct Tap {
    pub(super) address: String,
    messages: Arc<Messages>,
}

impl Tap {
    pub(super) fn before(broker: String) -> Self {
        let messages = Arc::<Messages>::default();
        let shared = Arc::clone(&messages);
        let address = tcp::listen(move |client| {
            tcp::forward(
                client,
                broker.as_str(),
                |from, to| forward_requests(from, to, &shared),
                |mut from, mut to| io::copy(&mut from, &mut to).map(drop),
            )
        });
        let address = address.to_string();
        Self { address, messages }
    }

    /// Returns the SASL messages of the connection that has sent the most messages.
    pub(super) fn longest_exchange(&self) -> Vec<String> {
        let messages = lock(&self.messages);
        let longest = messages.iter().max_by_key(|sent| sent.len());
        longest.cloned().unwrap_or_default()
    }
}

fn forward_requests(client: &TcpStream, broker: &TcpStream, messages: &Messages) -> io::Result<()> {
    let connection = {
        let mut messages = lock(messages);
        messages.push(Vec::new());
        messages.len() - 1
    };
    loop {
        let frame = tcp::read_frame(client)?;
        let mut body = frame.clone();
        let header = decode_request_header_from_buffer(&mut body).unwrap();
        if header.request_api_key == ApiKey::SaslAuthenticate as i16 {
            let request = SaslAuthenticateRequest::decode(&mut body, header.request_api_version);
            let message = String::from_utf8(request.unwrap().auth_bytes.to_vec()).unwrap();
            lock(messages)[connection].push(message);
        }
        tcp::write_frame(broker, &frame)?;
    }
}
