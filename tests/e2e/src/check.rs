//! Tests that `sizegate check` reviews a policy without secrets or a cluster, and that its output
//! fits a terminal.

use sizegate_test_support::command::sizegate;

/// Removes the line wrapping from prose and commands.
pub fn unwrapped(text: &str) -> String {
    Vec::from_iter(text.split_whitespace().filter(|word| *word != "\\")).join(" ")
}

#[track_caller]
pub fn assert_fits_terminal(text: &str) {
    assert_eq!(
        text.lines().find(|line| line.chars().count() > 80),
        None,
        "{text}"
    );
}

const WITH_SECRETS: &str = "
cluster:
  bootstrap_servers: ['127.0.0.1:1']
  tls: {ca_file: /absent/ca.pem}
  admin: {sasl: {mechanism: PLAIN, username: admin, password_file: /absent/password}}
listener: {tls: {cert_file: /absent/cert.pem, key_file: /absent/key.pem}}
admin: {token_file: /absent/token}
claim_check:
  store: s3://claims
  store_options: {endpoint: 'https://127.0.0.1:1', access_key_id: id, secret_access_key_file: /absent/s3}
  keys: [{id: k2, secret_file: /absent/k2}, {id: k1, secret: '${UNSET_CLAIM_KEY}'}]
families: {members: [{main: com.example.orders.created, retry: ['{main}-retry-*'], dead_letter: [com.example.orders.dead-letters]}]}
rules:
  - name: orders
    topics: [orders]
    clients: {client_ids: ['!browser']}
    codecs: {allow: [zstd, lz4], above: 64KiB}
    topic_config: {max_message_bytes: {min: 64KiB, max: 10MiB}, segment_bytes: {min: 16MiB}, compression_type: [producer], brokers: true}
";

#[test]
fn a_policy_is_reviewed_without_its_secrets() {
    let strict = sizegate(&["check"], WITH_SECRETS);
    assert!(
        strict.code == 64 && strict.err.contains("8 errors"),
        "{strict:?}"
    );
    let ran = sizegate(&["check", "--no-secrets"], WITH_SECRETS);
    assert_eq!(ran.code, 0, "{ran:?}");
    // Skip the first line, which contains the file's path.
    assert_fits_terminal(ran.out.split_once('\n').unwrap().1);
    for words in [
        "codecs zstd|lz4 above 64KiB, unless incompressible",
        "max.message.bytes>=64KiB max.message.bytes<=10MiB segment.bytes>=16MiB compression.type=producer (also for brokers)",
        "`!browser`, which matches only names that start with `!`",
        "not checked with --no-secrets",
    ] {
        assert!(unwrapped(&ran.out).contains(words), "{words}: {}", ran.out);
    }
}

#[test]
fn other_mistakes_are_still_errors_without_secrets() {
    for (right, wrong) in [
        ("min: 64KiB", "min: 64MiB"),
        ("above: 64KiB", "above: '${UNSET_SIZE}'"),
        ("${UNSET_CLAIM_KEY}", "short"),
    ] {
        let ran = sizegate(
            &["check", "--no-secrets"],
            &WITH_SECRETS.replace(right, wrong),
        );
        assert!(ran.code == 64 && ran.err.contains("1 error"), "{ran:?}");
    }
    assert_eq!(
        sizegate(&["check", "--no-secrets", "--cluster"], WITH_SECRETS).code,
        64
    );
}

#[test]
fn a_bootstrap_server_is_a_loop_only_if_its_mapped_address_is_the_proxy() {
    for (server, connect, code) in [(9092, 29092, 0), (29092, 9092, 64)] {
        let yaml = format!(
            "listener: {{bind: '127.0.0.1:9092'}}\ncluster:\n  bootstrap_servers: ['localhost:{server}']\n  \
             broker_addresses: [{{advertised: 'localhost:{server}', connect: '127.0.0.1:{connect}'}}]"
        );
        let ran = sizegate(&["check"], &yaml);
        assert_eq!(ran.code, code, "{ran:?}");
    }
}

#[test]
fn a_family_for_every_topic_and_a_members_own_record_limit_cause_advice() {
    let advice = |main: &str, rule_topics: &str| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['localhost:9092']}}\n\
             rules: [{{name: r, topics: [{rule_topics}], limits: {{record_bytes: 512KiB}}}}]\n\
             families: {{members: [{{main: '{main}', dead_letter: ['{{main}}-dlt']}}]}}"
        );
        let ran = sizegate(&["check", "--output", "json"], &yaml);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.json()["advice"].to_string()
    };
    assert!(advice("*", "orders").contains("list the main topics instead"));
    assert!(advice("orders", "orders-dlt").contains("remove the member from that rule"));
    for rule_topics in ["orders", "'orders*'"] {
        assert_eq!(advice("orders", rule_topics), "[]");
    }
}

#[test]
fn socket_buffers_that_are_unbounded_or_capped_by_the_kernel_cause_a_warning() {
    let warnings = |socket_buffer: &str| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['localhost:9092']}}\nmemory: {{limit: 128MiB, socket_buffer: {socket_buffer}}}"
        );
        let ran = sizegate(&["check", "--output", "json"], &yaml);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.json()["advice"].to_string()
    };
    let max = std::fs::read_to_string("/proc/sys/net/core/rmem_max").unwrap();
    let max: u64 = max.trim().parse().unwrap();
    let capped = warnings(&(max + 1).to_string());
    assert!(
        capped.contains(&format!("net.core.rmem_max={}", max + 1)),
        "{capped}"
    );
    assert!(warnings("system").contains("the process can be killed"));
    for setting in [&max.to_string(), "auto"] {
        assert_eq!(warnings(setting), "[]");
    }
}

#[test]
fn the_number_of_consumers_is_printed_for_every_limit_and_estimated_for_the_kernels_buffers() {
    let stated = |memory: &str| {
        let yaml =
            format!("cluster: {{bootstrap_servers: ['localhost:9092']}}\nmemory: {{{memory}}}");
        let out = sizegate_test_support::command::sizegate(&["check"], &yaml).out;
        let out = Vec::from_iter(out.split_whitespace()).join(" ");
        let (_, rest) = out.split_once("holds the sockets of ")?;
        Some(rest.split_once(" consumers")?.0.to_owned())
    };
    for limit in ["768MiB", "1280MiB", "64GiB"] {
        let count: u64 = stated(&format!("limit: {limit}")).unwrap().parse().unwrap();
        assert!(count >= 900, "{limit}: {count}");
    }
    // The estimate must be below 200, because that many consumers would exceed this memory limit if
    // they stopped reading.
    let estimate = stated("limit: 768MiB, socket_buffer: system").unwrap();
    let count: u64 = estimate.strip_prefix("about ").unwrap().parse().unwrap();
    assert!((50..200).contains(&count), "{count}");
    assert_eq!(stated("limit: none"), None);
}
