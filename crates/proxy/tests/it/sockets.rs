//! Tests that no transfer waits for a kernel timer, regardless of the size of the socket buffers.
//!
//! A relay on each side of the proxy sends small pieces from separate memory pages, as a broker's
//! `sendfile` does. A TCP segment can hold only a limited number of pages, so these pieces produce
//! segments that are not full. Linux delays such a segment if the proxy has signalled that more
//! data follows.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use rustix::pipe::{SpliceFlags, splice};
use sizegate_test_support::fixtures::fetch::{fetch_request, partition_request};
use sizegate_test_support::scripted::{Broker, Request, Step};
use sizegate_test_support::{Connection, Part, batch_of_bytes};

use crate::inside::Inside;

/// The deadline for all transfers with one setting, which normally take a few seconds.
const DEADLINE: Duration = Duration::from_mins(1);
/// The shortest pause within a response that counts as a stall: the kernel's 200 ms timer, less a
/// margin for rounding.
const STALL: Duration = Duration::from_millis(190);
/// The number of stalls tolerated per setting. A busy machine causes a few. The bug that this test
/// detects, too low a limit on unsent data in small buffers, causes dozens.
const MAX_STALLS: usize = 20;
const ROUNDS: usize = 12;
const SIZES: [usize; 6] = [1_000, 70_000, 270_000, 400_000, 1_000_000, 4_000_000];
const SETTINGS: [&str; 6] = ["auto", "64KiB", "100KiB", "200KiB", "1MiB", "system"];
const PIECE_BYTES: usize = 3_000;

fn forward_in_pages(mut from: TcpStream, to: TcpStream) -> io::Result<()> {
    let (reader, mut writer) = io::pipe()?;
    let mut piece = [0; PIECE_BYTES];
    to.set_nodelay(true)?;
    while let mut left @ 1.. = from.read(&mut piece)? {
        writer.write_all(&piece[..left])?;
        while left > 0 {
            left -= splice(&reader, None, &to, None, left, SpliceFlags::empty())?;
        }
    }
    to.shutdown(Shutdown::Write)
}

fn relay_to(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let near = listener.accept()?.0;
            let far = TcpStream::connect(target)?;
            for (from, to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
                thread::spawn(move || forward_in_pages(from, to));
            }
        }
    });
    address
}

/// Answers a Fetch with one batch of the requested size at the requested offset.
fn fetched(request: &Request) -> Vec<u8> {
    let asked = request.decode::<FetchRequest>().topics.remove(0);
    let records = batch_of_bytes(asked.partitions[0].partition_max_bytes as usize)
        .base_offset(asked.partitions[0].fetch_offset);
    let partition = PartitionData::default().with_records(Some(records.build()));
    let topic = FetchableTopicResponse::default()
        .with_topic(asked.topic)
        .with_partitions(vec![partition]);
    request.response(&FetchResponse::default().with_responses(vec![topic]))
}

/// Reads a response. Returns its size, and the number of stalls after its first bytes.
fn receive(connection: &Connection) -> (usize, usize) {
    let mut stream = connection.stream();
    let mut length = [0; 4];
    let mut piece = [0; 16 * 1024];
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.read_exact(&mut length).unwrap();
    let bytes = u32::from_be_bytes(length) as usize;
    let mut stalls = 0;
    for at in (0..bytes).step_by(piece.len()) {
        let started = Instant::now();
        let wanted = piece.len().min(bytes - at);
        stream.read_exact(&mut piece[..wanted]).unwrap();
        stalls += usize::from(started.elapsed() >= STALL);
    }
    (bytes, stalls)
}

/// Runs `transfer` for each socket buffer setting and each size, with increasing offsets.
/// `transfer` returns its number of stalls. Asserts that the stalls and the elapsed time of each
/// setting stay within their limits.
fn assert_no_stalls(transfer: impl Fn(&mut Connection, &Broker, usize, i64) -> usize) {
    for setting in SETTINGS {
        let broker = Broker::start(&[("orders", 1, 10_000_000)], |request, _| {
            (request.api_key == ApiKey::Fetch as i16).then(|| vec![Step::Send(fetched(request))])
        });
        let relay = relay_to(broker.cluster.address);
        broker.update(|cluster| {
            for (_, address) in &mut cluster.nodes {
                *address = relay;
            }
        });
        let yaml = format!("memory: {{limit: 128MiB, socket_buffer: {setting}}}");
        let proxy = Inside::start_with(&format!("'{relay}'"), &broker, &[], &yaml);
        let mut connection = Connection::open(relay_to(proxy.address()));
        let started = Instant::now();
        let mut stalls = 0;
        for (offset, bytes) in (0..).zip(SIZES.repeat(ROUNDS)) {
            stalls += transfer(&mut connection, &broker, bytes, offset);
            assert!(
                stalls <= MAX_STALLS,
                "{setting}: {stalls} stalls in {offset} transfers"
            );
            assert!(
                started.elapsed() < DEADLINE,
                "{setting}: only {offset} transfers"
            );
        }
    }
}

#[test]
fn responses_do_not_wait_for_a_kernel_timer() {
    // The offset must advance, because the proxy copies instead of splicing when a consumer
    // refetches the same offset.
    assert_no_stalls(|connection, broker, bytes, offset| {
        let topics = [(
            broker.topic("orders"),
            vec![partition_request(0, offset, bytes as i32)],
        )];
        connection.send(&fetch_request(&topics, i32::MAX), 12);
        let (received_bytes, stalls) = receive(connection);
        assert!(
            (bytes..bytes + 200).contains(&received_bytes),
            "{received_bytes}"
        );
        stalls
    });
}

#[test]
fn requests_do_not_wait_for_a_kernel_timer() {
    assert_no_stalls(|connection, broker, bytes, _| {
        let part = Part::new(&broker.topic("orders"), batch_of_bytes(bytes).build());
        assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
        // Report no stalls, because the client cannot observe those between the proxy and the
        // broker. Only the deadline applies.
        0
    });
}
