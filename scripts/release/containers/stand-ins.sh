# shellcheck shell=bash disable=SC2154
# Replaces the Rust, Kafka and Prometheus images with Debian 12 plus the real programs, so that no registry is needed.
#
# The Rust stand-in uses this machine's toolchain and downloaded crates. STAND_IN_CARGO_CONFIG names a Cargo configuration
# for it, for example with a registry mirror or a faster profile.

stand_ins=$PWD/.cache/stand-ins
rust_image=$(sed -n 's/^FROM \(.*\) AS build$/\1/p' Dockerfile)
kafka_image=$(grep -m 1 -o 'apache/kafka:.*' deploy/compose/compose.yaml)
prometheus_image=$(grep -o 'prom/prometheus:.*' deploy/compose/compose.yaml)
cargo_registry=${CARGO_HOME:-$HOME/.cargo}/registry

bootstrap_base() {
  rm -rf "$stand_ins/base"
  debootstrap --variant=minbase --include=gcc,libc6-dev,make,ca-certificates bookworm "$stand_ins/base" >/dev/null
  rm "$stand_ins"/base/var/cache/apt/archives/*.deb
  jlink --add-modules java.se,jdk.management,jdk.unsupported --output "$stand_ins/base/opt/java"
}

# Downloads everything that the stand-ins need. Call this before leaving the network.
prepare_stand_ins() {
  local tool_version manifests
  need_rust
  once "$stand_ins/base" "$stand_ins/.lock" bootstrap_base
  scripts/install/kafka-distribution.sh "${kafka_image#*:}" >/dev/null
  cargo fetch --quiet --locked
  tool_version=$(sed -n 's/^version=//p' scripts/release/notices.sh)
  cargo info --quiet "cargo-bundle-licenses@$tool_version" >/dev/null
  manifests=("$cargo_registry"/src/*/"cargo-bundle-licenses-$tool_version/Cargo.toml")
  cargo fetch --quiet --locked --manifest-path "${manifests[0]}"
}

# build_stand_in NAME CONTEXT   builds the Dockerfile on standard input.
build_stand_in() {
  cat >"$2/Dockerfile"
  DOCKER_BUILDKIT=0 build_image "$@"
}

import_stand_ins() {
  local context=$work/stand-ins
  mkdir "$context"
  cp -RL "$(scripts/install/kafka-distribution.sh "${kafka_image#*:}")" "$context/kafka"
  cp -L "$(command -v prometheus)" "$context"
  tar -C "$stand_ins/base" -c . | engine import - localhost/base >/dev/null
  # Docker cannot mount directories into a build, so the image has copies of the toolchain and of the downloaded crates.
  mkdir -p "$context/rust/cargo/registry" "$context/rust/rust"
  cp -R "$(rustc --print sysroot)"/{bin,lib} "$context/rust/rust"
  cp -R "$cargo_registry"/{index,cache} "$context/rust/cargo/registry"
  cp "${STAND_IN_CARGO_CONFIG:-/dev/null}" "$context/rust/cargo/config.toml"
  build_stand_in "library/$rust_image" "$context/rust" <<'IMAGE'
FROM localhost/base
ENV CARGO_HOME=/opt/cargo CARGO_NET_OFFLINE=true PATH=/opt/rust/bin:/usr/bin
COPY . /opt/
IMAGE
  rm -rf "$context/rust"
  # As in the real image, Kafka's wrapper turns the KAFKA_* variables into a configuration and formats the storage.
  build_stand_in "$kafka_image" "$context" <<'IMAGE'
FROM localhost/base
ENV CLUSTER_ID=c2l6ZWdhdGUtY29tcG9zZQ PATH=/opt/java/bin:/opt/kafka/bin:/usr/bin
COPY kafka /opt/kafka
CMD kafka-run-class.sh kafka.docker.KafkaDockerWrapper setup --default-configs-dir /mnt --mounted-configs-dir /mnt \
      --final-configs-dir /opt/kafka/config && exec kafka-run-class.sh kafka.Kafka /opt/kafka/config/server.properties
IMAGE
  build_stand_in "$prometheus_image" "$context" <<'IMAGE'
FROM localhost/base
COPY prometheus /usr/bin/
ENTRYPOINT ["/usr/bin/prometheus"]
IMAGE
}

# Builds the unchanged Dockerfile as the image `sizegate`, with each of the engine's builders.
build_dockerfile() {
  echo "Building the Dockerfile with $engine. Its log is $work/build.log."
  DOCKER_BUILDKIT=0 build_image library/sizegate .
  [ "$engine" = docker ] || return 0
  # BuildKit starts from what the classic builder has compiled, so that the check compiles only once.
  DOCKER_BUILDKIT=0 build_image library/compiled --target build .
  mkdir "$work/empty"
  build_stand_in "library/$rust_image" "$work/empty" <<<$'FROM compiled\nRUN rm -r /root-fs'
  [[ $(docker run --rm --network none sizegate --version) == "sizegate $version "* ]] || fail "the classic builder's image does not run"
  DOCKER_BUILDKIT=1 build_image library/sizegate .
  echo "dockerfile: the classic builder and BuildKit both build it."
}
