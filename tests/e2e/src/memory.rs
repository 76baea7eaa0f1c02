//! Tests that peak memory use stays within twice the budget, even with decompression bombs and
//! malformed requests.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::OnceLock;
use std::thread;

use kafka_protocol::messages::ApiKey;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::inspect::make::{batch, batch_of, value};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{
    Connection, ErrorKind, HANG_TIMEOUT, Part, Sizegate, Topic, eventually, scripted,
};
use tokio_util::sync::CancellationToken;

fn topics() -> [(&'static str, i32, u64); 1] {
    [("orders", 4, 200_000_000)]
}

fn part(broker: &Broker, batch: Vec<u8>) -> Part {
    Part::new(&broker.topic("orders"), batch.into())
}

/// Waits until the proxy has released all held memory, and asserts that its peak RSS was at most
/// twice `budget`.
fn assert_took_twice_at_most(sizegate: &mut Sizegate, budget: u64) {
    eventually(HANG_TIMEOUT, "all memory is released", || {
        (sizegate.metrics().sum("held_bytes", &[]) == 0.0).then_some(())
    });
    let peak = sizegate.process().peak_rss_bytes();
    println!(
        "{} KiB at the peak, of a budget of {} MiB",
        peak >> 10,
        budget >> 20
    );
    assert!(
        peak <= 2 * budget,
        "peak RSS is {} KiB with a budget of {} MiB",
        peak >> 10,
        budget >> 20
    );
}

#[test]
fn sixty_four_concurrent_decompression_bombs_use_at_most_twice_the_budget() {
    const BUDGET: u64 = 128 << 20;
    let broker = Broker::healthy(&topics());
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .listener("frame_bytes: 60MiB")
        .yaml(
            "memory: {budget: 128MiB}\nrules: [{name: r, topics: [orders], limits: {uncompressed_bytes: 16MiB}}]",
        )
        .start();
    let bombs = sizegate_test_support::inspect::bomb::small_bombs()
        .map(|(codec, payload)| (codec, batch_of(codec, &payload, 1)));
    let explode = |codec: Codec, bomb: &[u8]| {
        let mut connection = Connection::open(sizegate.bootstrap());
        let sent = [part(&broker, bomb.to_vec())];
        let response = connection.produce(9, -1, &sent).remove(0);
        let text = response.text.unwrap_or_default();
        assert_eq!(response.code, 10, "{codec}: {text}");
        let words = "[gate=uncompressed at_least_bytes=";
        assert!(text.contains(words), "{codec}: {text}");
    };
    // The first round mixes the codecs. The second round sends 64 copies of the bomb with the
    // largest wire size, which together exceed twice the budget.
    let largest = bombs.iter().max_by_key(|(_, bomb)| bomb.len()).unwrap();
    assert!(64 * largest.1.len() as u64 > 2 * BUDGET);
    for round in 0..2 {
        thread::scope(|scope| {
            for n in 0..64 {
                let (codec, bomb) = if round == 0 { &bombs[n % 3] } else { largest };
                scope.spawn(move || explode(*codec, bomb));
            }
        });
    }
    assert_took_twice_at_most(&mut sizegate, BUDGET);
}

#[test]
fn millions_of_empty_entries_in_a_request_use_at_most_twice_the_budget() {
    // The pages of an unoptimised binary take up a third of this budget.
    const BUDGET: u64 = 48 << 20;
    let broker = Broker::healthy(&topics());
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .listener("frame_bytes: 48MiB")
        .yaml("memory: {budget: 48MiB}")
        .start();
    // A partition without records takes six bytes, and a topic without partitions takes three.
    let partition: &[u8] = &[0, 0, 0, 1, 0, 0];
    let topic: &[u8] = &[1, 1, 0];
    for (entry, is_partition) in [(partition, true), (topic, false)] {
        let count = (47usize << 20) / entry.len();
        // The start of a Produce v9 request with `acks=all`, no client id and no transactional id.
        let mut body = vec![
            0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0xff, 0xff, 0, 0, 0, 1,
        ];
        let varint = |body: &mut Vec<u8>, mut n: usize| {
            while n > 0x7f {
                body.push((n & 0x7f) as u8 | 0x80);
                n >>= 7;
            }
            body.push(n as u8);
        };
        if is_partition {
            body.push(2);
            body.extend(b"\x07orders");
        }
        varint(&mut body, count + 1);
        body.extend(entry.repeat(count));
        body.extend([0, 0]);
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(&[&(body.len() as i32).to_be_bytes()[..], &body].concat());
        assert_eq!(connection.read_frame().err(), Some(ErrorKind::Closed));
        let client = format!("client={}", connection.stream().local_addr().unwrap());
        sizegate.log_line(&["connection closed", "too_long", &client]);
    }
    let sent = [part(&broker, batch(Codec::None, &[value("small")]))];
    let responses = Connection::open(sizegate.bootstrap()).produce(9, -1, &sent);
    assert_eq!(responses[0].code, 0, "{responses:?}");
    assert_took_twice_at_most(&mut sizegate, BUDGET);
}

/// A client can invent any number of topic names at no cost.
#[test]
fn state_for_thousands_of_unknown_topics_is_charged_to_the_memory_budget() {
    const BUDGET: u64 = 64 << 20;
    const SESSIONS: usize = 12;
    let (resume, until) = pair();
    // All sessions send the same request, so the response is built only once.
    let response: OnceLock<Vec<u8>> = OnceLock::new();
    let broker = Broker::start(&topics(), move |request, cluster| {
        let is_large = request.api_key == 0 && request.body.len() > 100_000;
        is_large.then(|| {
            let response =
                response.get_or_init(|| scripted::default_response(request, cluster).unwrap());
            vec![Step::WaitFor(until.clone()), Step::Send(response.clone())]
        })
    });
    let rules =
        "rules: [{name: r, topics: ['*'], limits: {batch_bytes: 1MiB, record_bytes: 64KiB}}]";
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .listener("frame_bytes: 8MiB")
        .yaml(&format!("memory: {{budget: 64MiB}}\n{rules}"))
        .arg("--workers=2")
        .start();
    let records = batch(Codec::None, &[value("a")]);
    let parts: Vec<Part> = (0..8000)
        .map(|n| {
            let topic = Topic {
                name: format!("a-topic-that-does-not-exist-{n}"),
                id: uuid::Uuid::nil(),
            };
            Part::new(&topic, records.clone().into())
        })
        .collect();
    let request = frame(&produce_request(None, -1, &parts), 9, 1, None);
    let mut sessions: Vec<Connection> = (0..SESSIONS)
        .map(|_| Connection::open(sizegate.bootstrap()))
        .collect();
    for connection in &mut sessions {
        connection.send_bytes(&request);
    }
    let held = |sizegate: &Sizegate| sizegate.metrics().sum("held_bytes", &[]);
    eventually(HANG_TIMEOUT, "all requests are forwarded", || {
        (broker.received_with_key(ApiKey::Produce).len() == SESSIONS).then_some(())
    });
    // The proxy keeps state for forwarded topics until the broker responds, and charges it to the
    // budget. It keeps state for only some of the 8,000 topics, so the total stays below half the
    // budget.
    let remembered = held(&sizegate);
    let range = SESSIONS as f64 * 256.0 * 400.0..BUDGET as f64 / 2.0;
    assert!(range.contains(&remembered), "{remembered} bytes held");
    resume.cancel();
    for connection in &mut sessions {
        let response = connection.read_frame().unwrap();
        assert!(response.len() > 8000 * 50, "{} bytes", response.len());
    }
    // The memory is released although the sessions stay open.
    eventually(HANG_TIMEOUT, "all memory is released", || {
        (held(&sizegate) == 0.0).then_some(())
    });
    for connection in &mut sessions {
        let sent = [part(&broker, records.clone())];
        assert_eq!(connection.produce(9, -1, &sent)[0].code, 0);
    }
    assert_took_twice_at_most(&mut sizegate, BUDGET);
}

/// The allocator takes small frames from its heap, and large frames from `mmap`. A large frame
/// therefore cannot reuse the heap's freed pages. If the heap kept those pages, resident memory
/// would reach twice the size of the pool.
#[test]
fn a_large_request_after_a_full_pool_of_small_ones_stays_within_the_limit() {
    let broker = Broker::healthy(&topics());
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml("memory: {limit: 128MiB}\nlimits: {record_bytes: 64KiB}")
        .start();
    let idle_bytes = sizegate.process().rss_bytes();
    let mut connections = Vec::new();
    for (count, records) in [(300, 4), (1, 1_200)] {
        let records = batch(Codec::None, &vec![value(vec![0; 50_000]); records]);
        let request = frame(
            &produce_request(None, -1, &[part(&broker, records)]),
            9,
            1,
            None,
        );
        let (start, end) = request.split_at(request.len() - 1);
        let mut senders: Vec<_> = (0..count)
            .map(|_| Connection::open(sizegate.bootstrap()))
            .collect();
        senders
            .iter_mut()
            .for_each(|sender| sender.send_bytes(start));
        eventually(HANG_TIMEOUT, "all requests are buffered", || {
            (sizegate.metrics().sum("held_bytes", &[]) >= 60e6).then_some(())
        });
        for sender in &mut senders {
            sender.send_bytes(end);
            assert_eq!(sender.receive_produce(9).unwrap().1[0].code, 0);
        }
        connections.append(&mut senders);
    }
    // The process may grow by only 96 MiB, because the binary's own pages and the sockets need the
    // rest of the 128 MiB limit.
    let grown_mib = (sizegate.process().peak_rss_bytes() - idle_bytes) >> 20;
    println!("the process grew by {grown_mib} MiB");
    assert!(grown_mib < 96, "{grown_mib} MiB");
}

fn pair() -> (CancellationToken, CancellationToken) {
    let token = CancellationToken::new();
    (token.clone(), token)
}

#[test]
fn glibc_malloc_thresholds_are_set_unless_the_environment_overrides_them() {
    let broker = Broker::healthy(&topics());
    let before = || Sizegate::builder(&broker.bootstrap());
    let assert_told = |builder: Builder, expected: [&str; 2]| {
        let mut sizegate = builder.start();
        let path = format!("/proc/{}/environ", sizegate.process().pid());
        let environment = String::from_utf8(std::fs::read(path).unwrap()).unwrap();
        let mut told: Vec<&str> = environment.split('\0').collect();
        told.retain(|setting| setting.starts_with("MALLOC_"));
        told.sort_unstable();
        assert_eq!(told, expected);
    };
    let trim = "MALLOC_TRIM_THRESHOLD_=8388608";
    assert_told(before(), ["MALLOC_MMAP_THRESHOLD_=2097152", trim]);
    let told = before().env("MALLOC_MMAP_THRESHOLD_", "1048576");
    assert_told(told, ["MALLOC_MMAP_THRESHOLD_=1048576", trim]);
}
