# A local demo: Kafka behind sizegate, a producer that exceeds the limits, Prometheus and Grafana.
#
#   (umask 022 && openssl rand -base64 32 > deploy/compose/admin-token)
#   docker compose -f deploy/compose/compose.yaml up --build
#   docker compose -f deploy/compose/compose.yaml logs -f producer     shows the errors that a Java producer receives
#   docker compose -f deploy/compose/compose.yaml down --volumes
#
#   http://localhost:9644   sizegate's status page; its password is the token, with any user name
#   http://localhost:3000   Grafana with four dashboards (no authentication; do not use this setup in production)
#   http://localhost:9090   Prometheus
#
# To connect your own client from this machine, set bootstrap.servers=localhost:19092. sizegate advertises the broker as
# localhost:19093, so a client in a container must share sizegate's network (network_mode: service:sizegate), as the
# producer below does. Kafka publishes no port, so clients on this machine cannot bypass the proxy.
name: sizegate

services:
  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
      # The image's data directory. Setting any variable disables the image's default configuration.
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    healthcheck:
      test: ["CMD-SHELL", "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 >/dev/null"]
      interval: 5s
      timeout: 10s
      retries: 20
    volumes:
      - kafka-data:/var/lib/kafka/data

  sizegate:
    build:
      context: ../..
    image: sizegate
    environment:
      SIZEGATE_CONFIG: /etc/sizegate/sizegate.yaml
    volumes:
      # Mount the directory. Editors replace a file, and a mounted file would keep its old contents.
      - .:/etc/sizegate:ro
    ports:
      - "127.0.0.1:9644:9644"
      - "127.0.0.1:19092-19093:19092-19093"
    # The image includes a health check, which runs `sizegate check --ready`.
    stop_grace_period: 30s
    mem_limit: 256m
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      kafka:
        condition: service_healthy

  producer:
    image: apache/kafka:4.4.0
    volumes:
      - ./produce.sh:/produce.sh:ro
    command: ["bash", "/produce.sh"]
    network_mode: service:sizegate
    depends_on:
      sizegate:
        condition: service_healthy

  prometheus:
    image: prom/prometheus:v3.5.0
    command: ["--config.file=/etc/prometheus/prometheus.yaml"]
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yaml:ro
      - ../helm/sizegate/rules:/etc/prometheus/rules:ro
    ports:
      - "127.0.0.1:9090:9090"

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ./grafana/datasources:/etc/grafana/provisioning/datasources:ro
      - ./grafana/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ../grafana:/var/lib/grafana/dashboards:ro
    ports:
      - "127.0.0.1:3000:3000"
    depends_on: [prometheus]

volumes:
  kafka-data: {}
