# yaml-language-server: $schema=sizegate.schema.json
#
# Example: `libraryd`, a service that publishes a library's events.
#
# The team has agreed that a serialised event is at most 64 KiB, but Kafka's defaults do not enforce that:
#   - Producers compare each record, before compression, with max.request.size (1 MiB).
#   - Brokers compare each batch, after compression, with max.message.bytes (1,048,588 bytes).
#   - The dead-letter topic has the same limit as the main topic.
# An event of 900 KiB therefore passes everywhere, and its dead letter, which adds a stack trace, may not fit.
#
# With this configuration:
#   Serialised size                     Result
#   up to and including 64 KiB          Accepted.
#   above 64 KiB                        Refused at the `value` gate, with the remedy below.
#   above 64 KiB, small if compressed   Refused at the `value` gate, because consumers must hold the full size.
#                                       The broker alone would accept it.
#   above 1 MiB                         Refused by the producer itself. If its max.request.size was raised,
#                                       refused at the `batch` gate, which is checked first.
#
# Try it: sizegate check --config config/libraryd.yaml
cluster:
  bootstrap_servers: [localhost:9092]

rules:
  - name: library-events
    topics: ["library.events", "library.events.*"]
    limits:
      batch_bytes: inherit        # the topic's max.message.bytes, read from the cluster
      value_bytes: 64KiB          # the agreed size; record_bytes would also count the key, headers and framing
      uncompressed_bytes: 4MiB    # allows many events per batch, but no decompression bomb
    remedy: "An event is at most 64 KiB: put the document in the object store and its address in the event."

families:
  headroom: 64KiB                 # room for stack traces in the headers of dead letters
  members:
    - main: library.events
      retry: ["library.events-retry*"]
      dead_letter: ["library.events-dlt"]
      writer_max_request_size: none   # dead letters of 64 KiB events are far below the default of 1 MiB
