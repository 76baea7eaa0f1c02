# sizegate: every key there is, with its default.
#
# Copy what you change; leave the rest out. A working config is three lines: config/minimal.yaml.
# A worked example with limits for one team's topics: config/libraryd.yaml.
#
#   sizegate check --config FILE     says what is wrong with a config, or what it means
#   sizegate run --config FILE       runs it
#
# How to read this file
#   A line that is switched on shows a default (but for cluster.bootstrap_servers, which has none).
#   A line that begins with `#` and no space is a key that is off: remove the `#` to switch it on.
#   [live]: a running process reloads the key, on SIGHUP or when the file changes. All else needs a
#   restart; the log says so by name.
#
# How to write values
#   Sizes     65536, 1_000_000, 64KiB, 1.5MiB, 1GiB or 1Gi (powers of 1,024), 1KB, 1MB, 1GB (powers of 1,000).
#             A fraction of a byte is dropped.
#   Times     500ms, 30s, 10m, 1h, 1d, 1h30m
#   Variables ${NAME} takes an environment variable in any value, and ${NAME:-DEFAULT} a default if it is unset
#             or empty ($${ is a plain ${). In brackets it is quoted: ["${HOST}:9092"].
#   Secrets   password: ${KAFKA_PASSWORD} or password_file: FILE. A byte order mark and trailing line ends are
#             not part of a secret. A changed password_file, token_file or store option file triggers a reload.
#   Anchors   &name, *name and `<<: *name` share values. Together they may expand to 250,000 values.
#   Files     are looked up from the working directory of the process, if they are not absolute.
#   Overrides Every key can be set by the environment: SIZEGATE__ and its path, joined by two underscores;
#             a key of a list's entry only if the file has that entry.
#             SIZEGATE__LISTENER__BIND=0.0.0.0:19092
#             SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS=kafka-1:9092,kafka-2:9092
#             SIZEGATE__RULES__0__ACTION=observe      (the first rule of the file)
#             An empty variable sets nothing.
#
# Unknown or doubled keys, wrong values and contradictions are refused at start, all in one go, with line,
# key, what is allowed and what you may have meant.

# ---------------------------------------------------------------------------------------------------------
# The Kafka cluster behind the proxy
# ---------------------------------------------------------------------------------------------------------
cluster:
  # Brokers to begin with, tried in order; the others are learned from them. The only key without a default.
  # `sizegate run --bootstrap-servers HOST:PORT,…` sets it too. A prefix such as PLAINTEXT:// or SASL_SSL://
  # is accepted if it agrees with `tls`.
  bootstrap_servers: [localhost:9092]

  # TLS to the brokers. Present, even as `tls: {}`: TLS with the CAs of the system. Absent: plaintext.
  #tls:
    # Trusted CAs instead of the system's, PEM.
    #ca_file: /etc/sizegate/brokers-ca.pem
    # A client certificate and its key, for brokers with ssl.client.auth. Both or neither, PEM. It is presented on
    # every client's connection, so without SASL each client has this certificate's permissions. A certificate for
    # sizegate alone belongs in cluster.admin.tls.
    #cert_file: /etc/sizegate/client.pem
    #key_file: /etc/sizegate/client-key.pem
    # The name to verify in the brokers' certificates, where it is not the host that is connected to.
    #server_name: kafka.internal

  # The control plane: one connection of our own that learns topics and their limits. Clients' connections
  # bring their own credentials and pass through as they are.
  admin:
    # Needs Describe and DescribeConfigs on topics and the cluster. Without these ACLs (or without sasl,
    # where the cluster asks for it) limits that are `inherit` are not known: the brokers judge those.
    #sasl:
      # PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512
      #mechanism: SCRAM-SHA-512
      #username: sizegate
      # One of the two: a file, or `password: ${KAFKA_PASSWORD}`. The file is [live].
      #password_file: /run/secrets/sizegate-password
      #password: ${KAFKA_PASSWORD}
    # The control plane's own client certificate and key, PEM. The control plane and commands such as `check --cluster`
    # present it instead of cluster.tls.cert_file; clients' connections never do. Needs cluster.tls.
    #tls:
      #cert_file: /etc/sizegate/control-plane.pem
      #key_file: /etc/sizegate/control-plane-key.pem
    # How often topics and limits are read again. A limit is read on demand too: no record is refused by a
    # limit learned more than 5 ms ago.
    refresh_interval: 30s

# ---------------------------------------------------------------------------------------------------------
# Where clients connect, and what they are told
# ---------------------------------------------------------------------------------------------------------
listener:
  # Clients' bootstrap.servers. An IP address and a port; 0.0.0.0 or [::] is every interface.
  bind: 127.0.0.1:19092

  # Kafka tells its clients where each broker is. They are told this host, and a port for each broker:
  advertised_host: localhost
  node_ports:
    # The broker with the n-th of node_ids is at port first + n, on the address of `bind`. If left out, first
    # is the port after `bind`'s.
    first: 19093
    # Broker ids (KRaft: node.id) and ranges of them, such as 0-9,1001-1003. A broker whose id is not here
    # cannot be reached through the proxy: it is then not ready, and the log names the id and this key.
    # Append ids at the end: those before keep their ports.
    node_ids: 0-9

  # Or, instead of advertised_host and node_ports: one port for all brokers, told apart by the name in the
  # client's TLS hello. Needs listener.tls with a certificate for all these names (usually a wildcard), and
  # a DNS entry for each (usually a wildcard too).
  #sni:
    # The name in clients' bootstrap.servers.
    #bootstrap: kafka.example.com
    # A broker's name; {node_id} is its id.
    #node: "b{node_id}.kafka.example.com"
    # The port clients are told: `bind`'s if left out; another where a load balancer stands in front.
    #advertised_port: 9092

  # TLS to clients. Absent: plaintext.
  #tls:
    # Certificate chain and private key, PEM. Files that change are read again, for connections from then on;
    # so are those of cluster.tls and cluster.admin.tls.
    #cert_file: /etc/sizegate/tls.pem
    #key_file: /etc/sizegate/tls-key.pem
    # Present: clients must bring a certificate by one of these CAs (mTLS).
    #client_ca_file: /etc/sizegate/clients-ca.pem

  # Gate `frame`: a whole request above this is not kept. The default is the broker's own
  # socket.request.max.bytes. At most memory.budget; 1KiB to 2GiB - 1.
  frame_bytes: 100MiB
  # Client connections at once; more are turned away.
  max_connections: 10000
  # A connection without traffic for this long is closed. The brokers' own connections.max.idle.ms is 10m. Time in
  # which the client waits for sizegate does not count, and a broker has 30 s for a response, however short this is.
  idle_timeout: 10m

# ---------------------------------------------------------------------------------------------------------
# What is refused
# ---------------------------------------------------------------------------------------------------------

# enforce, or observe: count and log what would be refused, refuse nothing. Begin with observe on a cluster
# you do not know. [live]
mode: enforce

# Limits for a topic that no rule names, and for what a rule leaves out. A size over its limit is refused;
# one equal to it passes. A limit that is left out is none; 0 is refused, as it would refuse everything. [live]
limits:
  # Gate `batch`: wire bytes of one partition's record batch, its 61-byte header included: exactly what the
  # broker compares with max.message.bytes.
  #   inherit  the topic's own max.message.bytes, learned live, with the broker's default behind it
  #   a size   this, or the topic's own where that is smaller
  #   none     no limit of ours: the broker judges
  batch_bytes: inherit
  # Gate `uncompressed`: the batch after decompression: what consumers must hold.
  #uncompressed_bytes: 4MiB
  # Gate `record`: one record as encoded (key, value, headers and a few bytes).
  #record_bytes: 64KiB
  # Gate `estimate`: what a Java producer would compare with its max.request.size for the record.
  #estimate_bytes: 1MiB
  # Gates `key`, `value`, `headers`: parts of one record; headers are all names and values together.
  #key_bytes: 4KiB
  #value_bytes: 64KiB
  #headers_bytes: 16KiB
  # Gate `ratio`: uncompressed / wire, of batches above 1 MiB uncompressed: decompression bombs.
  #ratio: 100

# Rules: the first whose `topics` match is the topic's; what it leaves out comes from `limits`. [live]
#rules:
    # One word, unique: every refusal, metric and log line names it.
  #- name: orders
    # A name, a glob (`*` any letters, `?` any one), or a /regular expression/ for the whole name.
    #topics: ["orders", "orders.*", "/(eu|us)-orders-[0-9]+/"]
    # Narrows the rule to some clients, so that one producer can be let through while others are held (or the
    # reverse): every list that is written here must contain a match. Names, globs or /regular expressions/. For
    # everybody if left out. A client chooses its own client_id and software: this is a courtesy, no protection.
    #clients:
      # Their client.id.
      #client_ids: ["checkout-*"]
      # The user name of SASL PLAIN or SCRAM, once the broker accepted it; unknown with other mechanisms.
      #principals: ["billing"]
      # The client library's name and version as clients tell them: apache-kafka-java/4.3.0,
      # confluent-kafka-python/2.16.1-rdkafka-…
      #software: ["apache-kafka-java/*"]
    # As in `limits` above, every key of it. `none` lifts what `limits` sets there, for the rule's topics.
    #limits:
      #batch_bytes: inherit
      #uncompressed_bytes: 4MiB
      #record_bytes: 64KiB
      #estimate_bytes: 1MiB
      #key_bytes: 4KiB
      #value_bytes: 64KiB
      #headers_bytes: 16KiB
      #ratio: 100
    # What CreateTopics, AlterConfigs and IncrementalAlterConfigs may set for these topics (gate config). Whatever
    # breaks it is refused with POLICY_VIOLATION for that topic alone, a deleted override by what then is inherited.
    #topic_config:
      # Each with min, max, or both.
      #max_message_bytes: {min: 64KiB, max: 10MiB}
      #segment_bytes: {min: 16MiB, max: 1GiB}
      # Of producer, uncompressed, gzip, snappy, lz4, zstd.
      #compression_type: [producer, zstd, lz4]
      # Hold the brokers' own message.max.bytes, log.segment.bytes and compression.type, which topics inherit, to
      # the same.
      #brokers: false
    # What large batches must come with (gate codec); refused with POLICY_VIOLATION unless error_code says otherwise.
    #codecs:
      # Of none, gzip, snappy, lz4, zstd.
      #allow: [zstd, lz4, snappy]
      # Up to so many uncompressed bytes a batch may come as it likes (64KiB by default).
      #above: 64KiB
      # A batch that the fastest of these codecs would not make smaller may come as it likes (the default).
      #unless_incompressible: true
    # reject (the default); observe: count and log what would be refused, and forward it; offload: move large values
    # to the object store of `claim_check` and forward tickets; or redeem: like reject, for a topic that still holds
    # tickets.
    #action: offload
    # With `action: offload` or `redeem` only.
    #offload:
      # Values larger than this go to the store; then the largest of those left, until the batch fits.
      #above: 64KiB
      # refuse (the default): with an error that clients send again for. Or inline_if_fits.
      #on_store_failure: refuse
      # Who gets originals: true (the default), everybody; false, nobody: consumers get tickets (docs/claim-check.md).
      # Or only these clients, as in a rule:
      #redeem:
        #clients:
          #client_ids: ["reader-*"]
          #principals: ["billing"]
          #software: ["apache-kafka-java/*"]
    # auto (the default): 10, MESSAGE_TOO_LARGE, and 87 where a client would send the same again without
    # end. Or always one of MESSAGE_TOO_LARGE, POLICY_VIOLATION, INVALID_RECORD.
    #error_code: auto
    # Ends every refusal by this rule: what should a producer's owner do? One line, at most 512 bytes.
    #remedy: "Put the note in the object store: https://wiki.example/notes"

# ---------------------------------------------------------------------------------------------------------
# Families: a topic with its retry and dead-letter topics
# ---------------------------------------------------------------------------------------------------------

# A dead letter is the original record and more headers. What enters the main topic must fit all of its
# family: the limit in force there is the smallest of its own and each member's less the headroom. A member
# that no rule of its own names has the main topic's rule limits and the headroom. [live]
families:
  # Propose families by the usual names (orders-retry, orders-dlt, orders.DLT, …). What is detected only warns.
  detect: true
  # What retry and dead-letter topics need above their main topic: stack traces in headers, most of all.
  headroom: 64KiB
  #members:
    # The main topic; a glob or /regex/ gives each topic that it matches a family. First match wins.
    #- main: orders
      # Its retry and dead-letter topics, of those that exist: topics, globs, /regex/; {main} stands for the
      # main topic's name.
      #retry: ["orders-retry-*"]
      #dead_letter: ["{main}-dlt"]
      # enforce (the default), or warn: report what does not fit, and leave the limits alone.
      #alignment: enforce
      # What the producer that writes retries and dead letters takes of one record at most: its max.request.size, by
      # Java's estimate. It is another producer than the main topic's (Spring's recoverer, Connect), and refuses by
      # itself what it does not take. Its default counts until you say more; none: it is known to be enough.
      #writer_max_request_size: 1MiB

# ---------------------------------------------------------------------------------------------------------
# Findings that are accepted
# ---------------------------------------------------------------------------------------------------------

# What `sizegate check --cluster` finds and nobody will change: it is shown, and does not make the exit code 1. [live]
#ignore:
  # The finding's name, as `check --cluster` shows it.
  #- finding: override_above_broker
    # Which topics: a name, a glob, a /regex/. Left out: whatever it is about.
    #topic: orders
    # Why.
    #reason: "Consumers have the memory for it."

# ---------------------------------------------------------------------------------------------------------
# Claim check: where values go that a rule with `action: offload` takes out of their records
# ---------------------------------------------------------------------------------------------------------

#claim_check:
  # A folder (file:///FOLDER), or s3://BUCKET/FOLDER, gs://BUCKET/FOLDER, az://CONTAINER/FOLDER.
  #store: file:///var/lib/sizegate/claims
  # The store's own keys, such as {region: eu-west-1, endpoint: https://…}; a secret as KEY_file: FILE. What is left
  # out comes from the store's usual environment. [live]
  #store_options: {}
  # Signing keys of at least 32 bytes. The first signs, and all verify. To rotate, add the new key at the end
  # on every replica, then move it to the front. Keep the old key until its last ticket has expired. [live]
  #keys:
    #- id: k1
      #secret: ${CLAIM_SECRET}
      #secret_file: /etc/sizegate/claim-k1
  # day (the default; cleaned by age), content (each value once), or event (each record its own). [live]
  #layout: day
  # How long the store keeps an object at least. No topic may keep a ticket longer. [live]
  #retention: 16d
  # How long a missing object may still turn up. [live]
  #grace: 10m
  # What becomes of a ticket that cannot be redeemed. [live]
  #fallback:
    # A topic; {topic} stands for the record's own.
    #topic: "{topic}.claim.missing"
    # fallback (the default): it goes there and consumers go on. hold: its partition waits. pass: consumers get the
    # ticket, with a header that says why. Of a compacted topic nothing is left out: with fallback its partition waits.
    #on_missing: fallback
    #on_corrupt: fallback

# ---------------------------------------------------------------------------------------------------------
# The process
# ---------------------------------------------------------------------------------------------------------

# Sizes above this share of a limit are counted (near_limit_total) and shown: above 0, at most 1. [live]
near_limit: 0.8

memory:
  # Bytes that requests may hold at once, all connections together. When it is spent, connections wait;
  # nobody is refused for it. The process needs some memory beside it.
  budget: 512MiB

inspection:
  # when_needed: decode a compressed batch only when nothing cheaper decides.
  # always: decode each (exact sizes in the metrics, at the CPU's cost).
  # never: then a limit other than batch_bytes is a config error. [live]
  decode: when_needed

admin:
  # HTTP: a page for people at /, /metrics, /livez, /readyz, /api/v1/… It is read-only.
  bind: 127.0.0.1:9644
  # The admin servers of other replicas, host:port each: the page and `/api/v1/…?peers=1` show all together. A name is
  # looked up again each time, so that of a headless service stands for all pods; this process is left out. [live]
  peers: []
  # A file with a bearer token that the page and /api/v1 require; /livez and /readyz stay open. It is also presented
  # to peers. Generate one with `openssl rand -base64 32`. Absent: no token is required. [live]
  #token_file: /etc/sizegate/admin-token
  # Whether /metrics requires the token too. [live]
  metrics_require_token: false

refusals:
  # A topic that gets each refusal, and what `observe` would refuse, as one JSON record; `none` is none. It must exist, and
  # cluster.admin's principal needs Write on it.
  topic: none
  # What is told of the key of the record that was refused, in the log, the API and that topic: none; hash (the first 8
  # bytes of its SHA-256); prefix (its first 8 characters); full. A key may be somebody's name: ask before you turn it on.
  record_key: none

telemetry:
  # At most so many topics have metrics of their own; the rest are `_other`.
  topics: 1000
  # Histograms that a topic has in /metrics: none; few (batches and records in ten buckets); all (each size in powers of two,
  # some 145 series a topic). `/metrics?histograms=all` has them all the same. [live]
  histograms: few
  # text, or json: one object a line
  log: text
  # error, warn, info, debug or trace. The variable SIZEGATE_LOG, if set, stands over it at start. [live]
  log_level: info
