//! Tests two properties of the admin server: its memory use stays bounded however its clients
//! behave, and topics with refusals get their own metric labels.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Sizegate, batch_of_bytes, eventually};

pub struct Reply {
    pub status: u16,
    pub head: String,
    pub body: String,
}

pub fn send_get(admin: SocketAddr, path: &str, token: Option<&str>) -> TcpStream {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let authorization = token.map_or_default(|token| format!("Authorization: Bearer {token}\r\n"));
    let request = format!("GET {path} HTTP/1.0\r\n{authorization}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

pub fn read_reply(mut stream: TcpStream) -> Reply {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    Reply {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head: head.to_lowercase(),
        body: body.to_owned(),
    }
}

#[test]
fn memory_stays_bounded_with_many_fast_slow_and_vanishing_readers() {
    // The number is small enough that a debug build on a busy machine serves 16 responses within
    // the server's timeout of 30 s.
    const TOPICS: usize = 3_000;
    // This allows for sixteen unread responses of 1.1 MB, one response being built, and allocator
    // overhead.
    const MAX_GROWTH_BYTES: u64 = 48 << 20;
    let names: Vec<String> = (0..TOPICS)
        .map(|n| format!("orders-of-department-{n:05}"))
        .collect();
    let topics: Vec<_> = names.iter().map(|name| (&**name, 1, 1_048_588)).collect();
    let broker = Broker::healthy(&topics);
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml("limits: {record_bytes: 64KiB, uncompressed_bytes: 8MiB}")
        .start();
    let admin = sizegate.admin();
    let before = sizegate.process().rss_bytes();
    let assert_complete = |stream| {
        let reply = read_reply(stream);
        assert_eq!(reply.status, 200);
        assert_eq!(reply.body.matches("orders-of-department-").count(), TOPICS);
    };

    // The slow clients all send their requests first, and then read their responses one at a time.
    let slow: Vec<_> = (0..16)
        .map(|_| send_get(admin, "/api/v1/topics", None))
        .collect();
    assert_eq!(sizegate.get("/readyz").0, 200);
    slow.into_iter().for_each(assert_complete);

    for path in ["/api/v1/topics", "/api/v1/topics?peers=1"] {
        for _ in 0..20 {
            let vanishing = send_get(admin, path, None);
            assert_eq!(sizegate.get("/livez").0, 200);
            drop(vanishing);
        }
    }

    std::thread::scope(|readers| {
        for path in ["/api/v1/topics", "/api/v1/topics?peers=1"].repeat(4) {
            readers.spawn(move || assert_complete(send_get(admin, path, None)));
        }
    });
    let growth = sizegate.process().peak_rss_bytes().saturating_sub(before);
    println!("peak RSS grew by {} MiB", growth >> 20);
    assert!(
        growth < MAX_GROWTH_BYTES,
        "peak RSS grew by {} MiB",
        growth >> 20
    );
}

#[test]
fn topics_with_refusals_get_labels_in_preference_to_quiet_ones() {
    let names: Vec<String> = (0..20).map(|n| format!("topic-{n:02}")).collect();
    let topics: Vec<_> = names.iter().map(|name| (&**name, 1, 1_048_588)).collect();
    let broker = Broker::healthy(&topics);
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml("limits: {record_bytes: 2000}\ntelemetry: {topics: 5}")
        .start();
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut send = |name: &str, bytes| {
        let part = Part::new(&broker.topic(name), batch_of_bytes(bytes).build());
        connection.produce(12, -1, &[part])[0].code
    };
    for name in &names {
        assert_eq!(send(name, 1_000), 0);
    }
    let refusing = ["topic-00", "topic-17", "topic-18", "topic-19"];
    for name in refusing {
        assert_eq!(
            [3_000, 3_000, 1_000].map(|bytes| send(name, bytes)),
            [10, 10, 0]
        );
    }
    let metrics = eventually(HANG_TIMEOUT, "the last batch is counted", || {
        let metrics = sizegate.metrics();
        (metrics.sum("records_total", &[("topic", "topic-19")]) == 1.0).then_some(metrics)
    });
    let batches = |topic, verdict| {
        metrics.sum(
            "produce_batches_total",
            &[("topic", topic), ("verdict", verdict)],
        )
    };
    for name in refusing {
        assert_eq!(batches(name, "refused"), 2.0, "{name}");
        assert_eq!(
            metrics.sum("violations_total", &[("topic", name)]),
            2.0,
            "{name}"
        );
        assert!(
            batches(name, "forwarded") >= 1.0,
            "the open connection must use the new label of {name}"
        );
    }
    assert_eq!(batches("_other", "refused"), 0.0);
    let labelled = names.iter().filter(|name| batches(name, "forwarded") > 0.0);
    assert_eq!(labelled.count(), 5);
}
