//! Compresses and decompresses with the codec libraries directly. A codec is given by its id in a
//! batch's attributes.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a reference must not use sizegate's codec module"
)]

use std::io::{Read, Write as _};

use crate::cursor::Cursor;

const XERIAL_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

pub fn compress(codec: u8, is_xerial: bool, plain: &[u8]) -> Vec<u8> {
    match codec {
        0 => plain.to_vec(),
        1 => read_all(flate2::read::GzEncoder::new(
            plain,
            flate2::Compression::fast(),
        )),
        2 if is_xerial => {
            let block = compress(codec, false, plain);
            [XERIAL_HEADER, &(block.len() as u32).to_be_bytes(), &block].concat()
        }
        2 => snap::raw::Encoder::new().compress_vec(plain).unwrap(),
        3 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(plain).unwrap();
            encoder.finish().unwrap()
        }
        4 => zstd::bulk::compress(plain, 1).unwrap(),
        _ => panic!("unknown codec {codec}"),
    }
}

pub fn decompress(codec: u8, payload: &[u8]) -> Vec<u8> {
    let snappy = |block| snap::raw::Decoder::new().decompress_vec(block).unwrap();
    match (codec, payload.strip_prefix(XERIAL_HEADER)) {
        (0, _) => payload.to_vec(),
        (1, _) => read_all(flate2::bufread::MultiGzDecoder::new(payload)),
        (2, None) => snappy(payload),
        (2, Some(blocks)) => {
            let (mut r, mut plain) = (Cursor(blocks), Vec::new());
            while !r.0.is_empty() {
                plain.extend(snappy(r.bytes(false, 4).unwrap()));
            }
            plain
        }
        (3, _) => read_all(lz4_flex::frame::FrameDecoder::new(payload)),
        (4, _) => zstd::stream::decode_all(payload).unwrap(),
        _ => panic!("unknown codec {codec}"),
    }
}

fn read_all(mut reader: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).unwrap();
    bytes
}
