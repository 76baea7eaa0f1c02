//! Parses a Produce response, encodes it and parses it again. Both parses must give the same
//! result.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_protocol::wire::produce_response::{ProduceResponse, plain_throttle_ms};

fuzz_target!(|input: (u8, &[u8])| {
    let (version, frame) = (i16::from(input.0 % 14), input.1);
    let _ = plain_throttle_ms(frame, version);
    if let Ok(response) = ProduceResponse::read(frame, version) {
        let again = ProduceResponse::read(&response.encode(version), version).unwrap();
        assert_eq!(again, response);
    }
});
