# yaml-language-server: $schema=sizegate.schema.json
#
# Every sizegate configuration key. Copy the ones that you want to change and omit the rest.
# minimal.yaml is the smallest working configuration, and libraryd.yaml is an example with rules.
#
#   sizegate check --config FILE     validates a configuration and summarises it
#   sizegate run --config FILE       starts the proxy
#
# Conventions in this file
#   An active line shows the key's default, except for cluster.bootstrap_servers, which has none.
#   A line that starts with `#` and no space shows an optional key with an example. Remove the `#` to use it.
#   [live] marks keys and sections that are reloaded on SIGHUP or when the file changes. Others need a restart.
#
# Values
#   Sizes        65536, 64KiB, 1.5MiB, 1MB
#   Durations    500ms, 30s, 10m, 1h30m, 16d
#   Variables    ${NAME} or ${NAME:-DEFAULT}. Quote them inside brackets: ["${HOST}:9092"]
#   Environment  SIZEGATE__LISTENER__BIND=0.0.0.0:19092 overrides listener.bind, and so on for every key.
#
# docs/reference/configuration.md has the full syntax. Its tables are generated from the comments in this file.

# The Kafka cluster behind the proxy.
cluster:
  # Required. The brokers to contact first, in order. sizegate discovers the others from them. A prefix such as
  # `SASL_SSL://` is accepted if it agrees with `tls`. The flag `--bootstrap-servers` overrides this key.
  bootstrap_servers: [localhost:9092]

  # Replaces the addresses of brokers that are behind a tunnel or a private endpoint. TLS still verifies the advertised name.
  #broker_addresses:
    # Required. The address that a broker advertises.
    #- advertised: kafka-1.internal:9092
      # Required. The address that sizegate connects to instead.
      #connect: localhost:29092

  # Enables TLS to the brokers. `tls: {}` trusts the system's CAs. Omit the section for plaintext.
  #tls:
    # A PEM file of CAs to trust instead of the system's.
    #ca_file: /etc/sizegate/brokers-ca.pem
    # A PEM client certificate, for brokers that set `ssl.client.auth`. It is presented on every client's broker
    # connection, so clients must log in with SASL unless `listener.bind` is a loopback address and
    # `listener.proxy_protocol` is not set. Put a certificate for sizegate's own use in `cluster.admin.tls`.
    #cert_file: /etc/sizegate/client.pem
    # The unencrypted PEM private key of `cert_file`. Set both or neither.
    #key_file: /etc/sizegate/client-key.pem
    # The name to send (SNI) and to verify in the brokers' certificates. Defaults to the host that sizegate connects to.
    #server_name: kafka.internal
    # The name to send, if it differs from `server_name`.
    #sni_name: kafka.internal
    # The name to verify, if it differs from `server_name`. If the platform routes by SNI, set only this name.
    #verify_name: kafka.internal

  # The control plane: sizegate's own connection, which reads topics and their limits. Commands such as
  # `check --cluster` use it too. Clients authenticate with their own credentials.
  admin:
    # The brokers to contact first on another listener of the same cluster. Defaults to `cluster.bootstrap_servers`.
    #bootstrap_servers: [kafka-1:9096]
    # The control plane's SASL login. It needs Describe and DescribeConfigs on the topics and the cluster. Without
    # these permissions, `inherit` limits are unknown and only the brokers enforce them.
    #sasl:
      # Required. The SASL mechanism. `OAUTHBEARER` needs one of `oauth`, `token_file` and `aws_msk_iam`.
      #mechanism: SCRAM-SHA-512
      # The user name, which PLAIN and SCRAM require.
      #username: sizegate
      # A file that contains the password. Set either this key or `password`. [live]
      #password_file: /run/secrets/sizegate-password
      # The password, usually taken from an environment variable.
      #password: ${KAFKA_PASSWORD}
      # Requests tokens with OAuth client credentials, and renews them before they expire.
      #oauth:
        # Required. The URL of the OAuth server's token endpoint.
        #token_endpoint: https://login.example.com/oauth2/token
        # Required. The client id.
        #client_id: sizegate
        # A file that contains the client secret. Set either this key or `client_secret`. [live]
        #client_secret_file: /run/secrets/sizegate-oauth
        # The client secret, usually taken from an environment variable.
        #client_secret: ${KAFKA_PASSWORD}
        # The scope to request.
        #scope: kafka
        # `true` form-encodes the id and the secret, as RFC 6749 specifies. Defaults to `false`, as in Kafka's client.
        #urlencode: true
        # A PEM file of CAs to trust for the token endpoint instead of the system's.
        #ca_file: /etc/sizegate/login-ca.pem
      # A file that contains a token. It is read for each login, so another program can replace it.
      #token_file: /run/secrets/sizegate-token
      # Signs tokens for Amazon MSK's IAM access control with credentials from the standard AWS sources.
      #aws_msk_iam:
        # Required. The cluster's AWS region.
        #region: eu-west-1
      # SASL extensions to send with the token, such as Confluent Cloud's `logicalCluster` and `identityPoolId`.
      #extensions: {}
    # TLS settings for sizegate's own connections, never for those of clients. Omitted keys come from `cluster.tls`.
    #tls:
      # `false` connects to `cluster.admin.bootstrap_servers` without TLS.
      #enabled: true
      # A PEM file of CAs to trust.
      #ca_file: /etc/sizegate/control-plane-ca.pem
      # The control plane's PEM client certificate.
      #cert_file: /etc/sizegate/control-plane.pem
      # The unencrypted PEM private key of `cert_file`. Set both or neither.
      #key_file: /etc/sizegate/control-plane-key.pem
      # The name to send and to verify.
      #server_name: kafka.internal
      # The name to send, if it differs from `server_name`.
      #sni_name: kafka.internal
      # The name to verify, if it differs from `server_name`.
      #verify_name: kafka.internal
    # How often to refresh topics and their limits. sizegate also refreshes a limit before it refuses a record, unless
    # it read that limit in the last 5 ms.
    refresh_interval: 30s

# Where clients connect, and the broker addresses that they receive.
listener:
  # The address for clients' `bootstrap.servers`. Use `0.0.0.0` or `[::]` to listen on all interfaces.
  bind: 127.0.0.1:19092

  # The host name that clients receive for every broker.
  advertised_host: localhost
  # Gives each broker its own port on the IP address of `bind`.
  node_ports:
    # The port of the first broker in `node_ids`. The others follow in order. Defaults to the port of `bind` plus one.
    first: 19093
    # Every broker id (`node.id`) that the cluster may ever have. Clients cannot reach a broker that is not listed,
    # and the log names its id. Append new ids at the end, so that the existing brokers keep their ports.
    node_ids: 0-9
    # Replaces `node_ids` where broker ids keep growing. sizegate binds this many ports, and a broker's port is `first`
    # plus its id modulo `count`. Choose a count above the difference between any two ids that are live together.
    #count: 100
    # The port that clients receive for `first`, if a NodePort Service or a tunnel translates ports. The others follow.
    #advertised_first: 30093

  # Serves all brokers on one port and selects the broker by TLS server name (SNI). Replaces `advertised_host` and
  # `node_ports`. Requires `listener.tls`, and a certificate and DNS records (usually wildcards) for all names.
  #sni:
    # Required. The host name in clients' `bootstrap.servers`.
    #bootstrap: kafka.example.com
    # Required. The host name of a broker, in which `{node_id}` stands for its id.
    #node: "b{node_id}.kafka.example.com"
    # The port that clients receive, such as a load balancer's. Defaults to the port of `bind`.
    #advertised_port: 9092

  # Enables TLS for clients. Omit the section for plaintext. When the content of any certificate or key file changes,
  # here or under `cluster`, new connections use it without a restart.
  #tls:
    # Required. The PEM certificate chain.
    #cert_file: /etc/sizegate/tls.pem
    # Required. The unencrypted PEM private key.
    #key_file: /etc/sizegate/tls-key.pem
    # Requires clients to present a certificate from one of the CAs in this PEM file (mutual TLS).
    #client_ca_file: /etc/sizegate/clients-ca.pem

  # Accepts a PROXY protocol header (version 1 or 2) with the client's address from a load balancer.
  #proxy_protocol:
    # Required. The load balancers' networks or addresses. A header from any other peer closes the connection.
    #trusted_networks: [10.0.0.0/24]
    # `true` also closes a trusted peer's connection if it has no header. Defaults to `false`.
    #required: true

  # The `frame` gate: the maximum size of a whole request. The default matches Kafka's default
  # `socket.request.max.bytes`. It must not exceed an explicit `memory.budget`.
  frame_bytes: 100MiB
  # The maximum number of client connections. sizegate lowers it if the file descriptor limit is too small.
  max_connections: 10000
  # Closes a connection that has had no traffic for this long, like the brokers' `connections.max.idle.ms`. Time spent
  # waiting for sizegate does not count, and a broker always has 30 seconds to respond.
  idle_timeout: 10m

# `enforce` refuses violations. `observe` counts and logs them, but forwards everything. Start with `observe` on a
# cluster whose traffic you do not know. [live]
mode: enforce

# Default limits. They apply to topics that no rule matches, and to gates that a rule does not set. A size equal to its
# limit passes, and a gate without a limit is not checked. [live]
limits:
  # The `batch` gate: the wire size of one partition's record batch, including its 61-byte header. This is the size that
  # the broker compares with `max.message.bytes`. `inherit` uses the topic's effective `max.message.bytes`, a size
  # applies if it is smaller than that, and `none` leaves the check to the broker.
  batch_bytes: inherit
  # The `uncompressed` gate: the size of a batch after decompression, which consumers must hold in memory.
  #uncompressed_bytes: 4MiB
  # The `record` gate: the encoded size of one record, including its key, value, headers and framing.
  #record_bytes: 64KiB
  # The `estimate` gate: the record size that a Java producer compares with its `max.request.size`.
  #estimate_bytes: 1MiB
  # The `key` gate: the size of one record's key.
  #key_bytes: 4KiB
  # The `value` gate: the size of one record's value.
  #value_bytes: 64KiB
  # The `headers` gate: the total size of one record's header names and values.
  #headers_bytes: 16KiB
  # The `ratio` gate, which stops decompression bombs: the uncompressed size divided by the wire size. It applies to
  # batches above 1 MiB uncompressed.
  #ratio: 100

# Limits and actions for specific topics. The first rule that matches applies. [live]
#rules:
    # Required. A unique name, which appears in refusal messages and logs. The name `limits` is reserved.
  #- name: orders
    # Required. The topics that the rule matches. Each pattern must match the whole name.
    #topics: ["orders", "orders.*", "/(eu|us)-orders-[0-9]+/"]
    # Restricts the rule to some clients. Every list that is set must contain a match. Clients choose their own id and
    # library name, so this is not access control.
    #clients:
      # Matches the `client.id`.
      #client_ids: ["checkout-*"]
      # Matches the user name (PLAIN, SCRAM) or token subject (OAUTHBEARER) of a login that the broker has accepted, or
      # else the subject of a verified client certificate, such as `CN=billing,O=Example`. The prefix `User:` is optional.
      #principals: ["billing"]
      # Matches the library name and version that the client reports, such as `apache-kafka-java/4.3.0`.
      #software: ["apache-kafka-java/*"]
    # The rule's limits. A key that is omitted comes from the top-level `limits`, and `none` disables that limit.
    #limits:
      #batch_bytes: inherit
      #uncompressed_bytes: 4MiB
      #record_bytes: 64KiB
      #estimate_bytes: 1MiB
      #key_bytes: 4KiB
      #value_bytes: 64KiB
      #headers_bytes: 16KiB
      #ratio: 100
    # The `config` gate: the values that CreateTopics, AlterConfigs and IncrementalAlterConfigs may set for these
    # topics. Only the violating topic is refused, with `POLICY_VIOLATION (44)`. When a request deletes an override,
    # sizegate checks the value that the topic would inherit.
    #topic_config:
      # Bounds for `max.message.bytes`. Set `min`, `max` or both.
      #max_message_bytes:
        # The smallest allowed value.
        #min: 64KiB
        # The largest allowed value.
        #max: 10MiB
      # Bounds for `segment.bytes`. Set `min`, `max` or both.
      #segment_bytes:
        # The smallest allowed value.
        #min: 16MiB
        # The largest allowed value.
        #max: 1GiB
      # The allowed values of `compression.type`.
      #compression_type: [producer, zstd, lz4]
      # Applies the same restrictions to the broker defaults that topics inherit: `message.max.bytes`,
      # `log.segment.bytes` and `compression.type`.
      #brokers: false
    # The `codec` gate: requires compression for large batches.
    #codecs:
      # Required. The allowed codecs.
      #allow: [zstd, lz4, snappy]
      # Batches of up to this uncompressed size may use any codec.
      #above: 64KiB
      # Exempts a batch if the fastest allowed codec shrinks a sample of it by less than 5%.
      #unless_incompressible: true
    # How to handle a violation. `reject` (the default; `refuse` is an alias) refuses the batch. `observe` counts and
    # logs the violation, and forwards the batch. `divert` writes each oversized record to a side topic and forwards the
    # others. `offload` moves large values to the store in `claim_check` and forwards tickets. `redeem` refuses like
    # `reject`, for a topic that still holds tickets.
    #action: offload
    # Claim check settings, for the actions `offload` and `redeem` only.
    #offload:
      # Offloads every value above this size. If the batch is still too large, the largest remaining values follow until
      # it fits.
      #above: 64KiB
      # Refuses a batch with a larger value at the `value` gate, and uploads nothing. It must be at least `above`, or `none`,
      # the default. It does not apply to the members of an enforcing family.
      #max_bytes: 20MiB
      # How long objects live. `age` objects expire after `claim_check.retention`. `reference` objects stay in
      # `claim_check.reference_store` until no ticket refers to them. With `age`, a topic that is compacted or keeps
      # records for longer uses the reference store too, or is not offloaded if there is none.
      #lifetime: age
      # How to handle a failed upload. `refuse` returns `NOT_ENOUGH_REPLICAS (19)`, which clients retry.
      # `inline_if_fits` forwards the batch unchanged if it is within the limits.
      #on_store_failure: refuse
      # The consumers that receive the original values: `true` for all, `false` for none, or a `clients` section. Other
      # consumers receive tickets.
      #redeem:
        # Selects consumers in the same way as a rule's `clients`.
        #clients:
          #client_ids: ["reader-*"]
          #principals: ["billing"]
          #software: ["apache-kafka-java/*"]
        # Instead of `clients`: the consumers that receive tickets. All others receive the original values.
        #except:
          #client_ids: ["browser"]
          #principals: ["indexer"]
          #software: ["librdkafka/*"]
    # Settings for the action `divert`. With this section, the action `observe` reports what diverting would do.
    #divert:
      # The side topic, which must exist. `{topic}` stands for the record's topic. Several topics can share a side topic.
      # Redrive the waiting records before you change it or stop diverting, because the commands read only this topic.
      #topic: "{topic}.oversized"
      # The value of a placeholder that takes each diverted record's position, which lets the rule divert from idempotent
      # producers. Use it only for text, or for JSON whose consumers skip placeholders: it stops other consumers. Without this
      # key, or with `none`, `false`, `off` or `no`, the record is removed from its batch.
      #placeholder: "{}"
    # The error code of this rule's refusals. `auto` uses `MESSAGE_TOO_LARGE (10)` for sizes, `POLICY_VIOLATION (44)`
    # for the `codec` gate, and `INVALID_RECORD (87)` when a client would otherwise resend the batch indefinitely,
    # or return from `flush()` before it notices the failure.
    #error_code: auto
    # Advice for the producer's owner. Every refusal message of this rule includes it.
    #remedy: "Put the note in the object store: https://wiki.example/notes"

# A family is a main topic with its retry and dead-letter topics. A dead letter is the original record plus headers, so a
# declared main topic's effective limit is the smallest of its own limit and each member's limit minus the headroom. A
# declared member without its own rule reports the records above its main topic's rule limits plus the headroom, but
# accepts them. [live]
families:
  # Detects families by common names such as `orders-retry`, `orders-dlt` and `orders.DLT`. Under the top-level
  # `limits` and under rules that reject or observe, such a topic gets the file's largest limit, and at least 1MiB,
  # plus the headroom. Without a reference store, a detected member that outlives the claim check's objects stores its
  # values itself, if the broker accepts them. Only a declared family lowers its main topic's limits; a detected one
  # causes a warning.
  detect: true
  # The extra room that retry and dead-letter topics need, mostly for stack traces in headers.
  headroom: 64KiB
  # The declared families. Each needs `retry`, `dead_letter` or both. The first match applies.
  #members:
      # Required. The main topic. A pattern gives each matching topic its own family.
    #- main: orders
      # The retry topics. `{main}` stands for the main topic's name. Only existing ones limit the main topic.
      #retry: ["{main}-retry*"]
      # The dead-letter topics, written like `retry`.
      #dead_letter: ["{main}-dlt"]
      # `enforce` lowers the main topic's limits to fit its members. `warn` only reports the gaps.
      #alignment: enforce
      # The `max.request.size` of the producer that writes retries and dead letters, such as Spring's recoverer or
      # Connect. That producer refuses larger records whatever the topics allow. Use `none` if you know that its limit
      # is large enough.
      #writer_max_request_size: 1MiB
      # Makes the main topic's tickets valid in its retry and dead-letter topics, whose readers can then read those
      # values.
      #trust_tickets: false

# Acknowledged findings. `check --cluster` still shows them, but they do not affect its exit code. Without a `topic`,
# `client_certificate_shared` and `acl_by_host` also make the proxy serve the clients that they describe. [live]
#ignore:
    # Required. The name of the finding.
  #- finding: override_above_broker
    # Restricts the entry to matching topics. Without it, the entry covers every finding of that name.
    #topic: orders
    # Required. The reason why the finding is acceptable.
    #reason: "Consumers have the memory for it."

# The object store and signing keys for rules with `action: offload`. Adding or removing the section needs a restart.
#claim_check:
  # Required. The location of the objects: a directory, or a prefix in S3, Google Cloud Storage or Azure Blob Storage.
  #store: file:///var/lib/sizegate/claims
  # Options of the store's client, such as `region`, `endpoint` and `allow_http`. Append `_file` to an option's name to
  # read its value from a file. Omitted options come from the provider's usual environment variables. [live]
  #store_options: {}
  # Earlier addresses of `store`, whose objects you have copied. Their tickets are redeemed from `store`. [live]
  #earlier_stores: [s3://old-bucket/claims]
  # The location of objects with `lifetime: reference`, and of those whose topic may outlive `retention`. No lifecycle
  # rule may cover it, and it must not overlap `store`.
  #reference_store: file:///var/lib/sizegate/referenced
  # Options of that store's client. Defaults to `store_options` if both stores have the same provider. [live]
  #reference_store_options: {}
  # Earlier addresses of `reference_store`, like `earlier_stores`. [live]
  #earlier_reference_stores: [s3://old-bucket/referenced]
  # Required. The keys that sign tickets. The first key signs, and all keys verify. To rotate, append the new key on
  # every replica, and then move it to the front. Keep the old key until its last ticket has expired. [live]
  #keys:
      # Required. The key's id, which is stored with every ticket. Never change the secret of an existing id.
    #- id: k1
      # A secret of at least 32 bytes. Generate one with `openssl rand -base64 32`. Set either this key or
      # `secret_file`.
      #secret: ${CLAIM_SECRET}
      # A file that contains the secret.
      #secret_file: /etc/sizegate/claim-k1
  # How objects are named. `day` stores equal values once a day, which suits expiry by age. `content` stores equal
  # values once. `event` stores one object per record. [live]
  #layout: day
  # The minimum time for which `store` keeps an object. Only a fallback topic may retain its tickets for longer. [live]
  #retention: 16d
  # How long after a ticket was written a missing object may still appear. Until then, consumers wait for it. [live]
  #grace: 10m
  # How to handle a ticket that cannot be redeemed. [live]
  #fallback:
    # The fallback topic, which must exist. `{topic}` stands for the record's topic. Redrive the waiting records before you
    # change it, because the commands read only this topic, and `claim gc` could delete a restored object.
    #topic: "{topic}.claim.missing"
    # The action for a missing object. `fallback` writes the record to the fallback topic, and consumers skip it. `hold`
    # pauses the partition. `pass` delivers the ticket with an `x-claim-error` header. On a compacted topic, `fallback`
    # acts like `hold`.
    #on_missing: fallback
    # The action for an object whose value has the wrong size or checksum. The choices are those of `on_missing`.
    #on_corrupt: fallback
  # Other clusters and topics whose tickets were copied into this cluster's topics. `keys` must verify them. [live]
  #trusted_origins:
      # The id of the cluster that issued the tickets. Defaults to this cluster.
    #- cluster_id: 6zcvW2I9tKdYbW2W6Gv4xQ
      # Required. The topics that the tickets were issued for.
      #topics: ["scans", "scans.*"]
      # The only topic in which those tickets are valid. `{topic}` stands for the original topic, and is the default.
      #copied_to: "east.{topic}"
  # Other clusters that hold copies of this cluster's tickets. `claim gc` deletes nothing unless it has read them. [live]
  #mirrors:
      # Required. The cluster's id.
    #- cluster_id: MkU3OEVBNTcwNTJENDM2Qg
      # sizegate's configuration file for that cluster. Only the `claim` commands read it.
      #config_file: /etc/sizegate/west.yaml

# The fraction of a limit above which a size counts as near that limit, in `sizegate_near_limit_total` and on the admin
# page. [live]
near_limit: 0.8

# Memory use. When memory is short, connections wait.
memory:
  # The total for the process, from which all other sizes are derived. `container` uses the limit of the container or
  # systemd unit, if there is one. Allow at least 64 MiB, or 128 MiB with a claim check.
  limit: container
  # The part for buffered requests and responses. A claim check uses as much again. By default, it is derived from
  # `limit`, or is 512 MiB if there is none.
  #budget: 512MiB
  # The receive buffer of each client and broker socket. `auto` grows with `limit` from 88 KiB to 208 KiB, which it reaches
  # at 128 MiB. A connection then carries about 180 kB per round trip. From 128 MiB on, `auto` also gives a few consumers of
  # brokers 0.25 ms or more away 6 MiB each: three, or one for each 64 MiB. Without a limit, `auto` is `system`, with which
  # the kernel grows the buffer to as much as 32 MiB. For more such consumers or for distant producers, set `system` or a larger
  # size. Linux caps a size at `net.core.rmem_max`, which causes a warning.
  socket_buffer: auto

# Inspection of compressed batches.
inspection:
  # When to decompress a batch. `when_needed` does so only if no cheaper check can decide. `always` gives exact sizes in
  # the metrics and uses more CPU. `never` allows no limit except `batch_bytes`. [live]
  decode: when_needed

# The read-only HTTP server for the admin page, `/metrics`, `/livez`, `/readyz` and `/api/v1`.
admin:
  # The address to listen on.
  bind: 127.0.0.1:9644
  # The admin servers of the other replicas. The page and `?peers=1` requests combine their data. Names are resolved for
  # each request, so a headless Service covers all pods. A replica skips its own address. [live]
  peers: []
  # The networks that may read the page and `/api/v1` if there is no `token_file`, such as `10.20.0.0/16`. 127.0.0.1, ::1
  # and the other `peers` always may. [live]
  trusted_networks: []
  # A file that contains the bearer token for the page and `/api/v1`. Every address then needs the token, and the token
  # admits any address. It is also sent to `peers`. Generate one with `openssl rand -base64 32`. [live]
  #token_file: /etc/sizegate/admin-token
  # Requires the token for `/metrics` too. `/livez` and `/readyz` never require it. [live]
  metrics_require_token: false

# Reporting of refusals.
refusals:
  # A topic that receives each refusal and observed violation as a JSON record. The topic must exist, and
  # `cluster.admin` needs Write permission on it.
  topic: none
  # How much of a refused record's key appears in the log, the API and that topic. `hash` shows the first 8 bytes of its
  # SHA-256, `prefix` its first 8 characters and `full` its first 256. Keys can contain personal data.
  record_key: none

# Metrics and logs.
telemetry:
  # The maximum number of topics with their own metric label. The others share the label `_other`.
  topics: 1000
  # The per-topic histograms in `/metrics`. `few` has ten buckets, and `all` has one per power of two. A scrape can
  # override this with `?histograms=all`. [live]
  histograms: few
  # The log format. `json` writes one object per line.
  log: text
  # The log level. The environment variable `SIZEGATE_LOG` overrides it. [live]
  log_level: info
