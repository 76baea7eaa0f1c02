//! Parses and reassembles a request that sets configs. The reassembled request must make the same
//! changes as the original.
//!
//! The same input is also treated as a response, and merging a refusal into it must not panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_protocol::wire::config_requests::{
    ConfigApi, ConfigKey, ConfigRequestLayout, Operation,
};
use sizegate_protocol::wire::config_response::{RefusedResource, merge};
use sizegate_protocol::wire::splice::Piece;

type Fields = Vec<(i8, Vec<u8>, Vec<(ConfigKey, Option<Vec<u8>>)>)>;

fn fields(layout: &ConfigRequestLayout, frame: &[u8]) -> Fields {
    let resources = layout.resources.iter();
    let fields = resources.map(|resource| {
        let configs = layout.configs_of(resource).iter();
        let configs = configs.map(|(key, operation)| match operation {
            Operation::Set(range) | Operation::Append(range) | Operation::Subtract(range) => {
                (*key, Some(frame[range.clone()].to_vec()))
            }
            Operation::Delete | Operation::Other => (*key, None),
        });
        (
            resource.resource_type,
            frame[resource.name.clone()].to_vec(),
            configs.collect(),
        )
    });
    fields.collect()
}

fuzz_target!(|input: (u8, u8, &[u8])| {
    let (kind, version) = match input.0 % 3 {
        0 => (ConfigApi::Create, input.1 % 8),
        1 => (ConfigApi::Replace, input.1 % 3),
        _ => (ConfigApi::Change, input.1 % 2),
    };
    let (version, frame) = (i16::from(version), input.2);
    let refused = [RefusedResource {
        resource_type: 2,
        name: b"t".to_vec(),
        error_code: 44,
        message: "no".to_owned(),
    }];
    let _ = merge(frame, kind, version, &refused);
    let Ok(layout) = ConfigRequestLayout::read(frame, kind, version) else {
        return;
    };
    let all: Vec<usize> = (0..layout.resources.len()).collect();
    let mut spliced = Vec::new();
    for piece in layout.splice(&all) {
        match piece {
            Piece::Original(range) => spliced.extend_from_slice(&frame[range]),
            Piece::Made(bytes) => spliced.extend_from_slice(&bytes),
        }
    }
    let again = ConfigRequestLayout::read(&spliced, kind, version).unwrap();
    assert_eq!(fields(&again, &spliced), fields(&layout, frame));
});
