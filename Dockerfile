# The sizegate image: one static binary that runs as a non-root user on a read-only file system. It has no shell.
#
#   docker build -t sizegate .                                         builds for this machine
#   docker buildx build --platform linux/amd64,linux/arm64 -t NAME .   builds for both architectures
#
# `make dist` builds the same image without Docker. The binary is statically linked with glibc, whose allocator is several
# times faster than musl's with multiple threads. It resolves names itself, from /etc/hosts and /etc/resolv.conf.

FROM rust:1.100-bookworm AS build
WORKDIR /src
# The commit that `sizegate --version` reports. The build context has no .git directory.
ARG COMMIT=unknown
COPY Cargo.toml Cargo.lock build.rs README.md LICENSE ./
COPY scripts/release/notices.sh scripts/release/
COPY src src
COPY crates crates
# Cargo requires every workspace member and declared target to exist. These are not compiled.
COPY tests/e2e tests/e2e
COPY tests/support tests/support
COPY benches/*.rs benches/
# There are no cache mounts, because Docker's classic builder does not support them.
RUN target=$(uname -m)-unknown-linux-gnu && \
    SIZEGATE_COMMIT=$COMMIT RUSTFLAGS="-C target-feature=+crt-static --remap-path-prefix=/src=. --remap-path-prefix=$CARGO_HOME=cargo" \
        cargo rustc -p sizegate --profile dist --locked --bin sizegate --target "$target" -- -C link-arg=-Wl,-z,pack-relative-relocs && \
    install -D -s "target/$target/dist/sizegate" /root-fs/sizegate && \
    install -D -m 644 -t /root-fs/licenses LICENSE && \
    scripts/release/notices.sh /root-fs/licenses/THIRD-PARTY-NOTICES && gzip -9n /root-fs/licenses/THIRD-PARTY-NOTICES
# Add the CA certificates, a user and a mount point for the configuration.
RUN mkdir -p /root-fs/etc/ssl/certs /root-fs/etc/sizegate && \
    cat /usr/share/ca-certificates/mozilla/*.crt >/root-fs/etc/ssl/certs/ca-certificates.crt && \
    echo 'sizegate:x:65532:65532:sizegate:/:/sbin/nologin' >/root-fs/etc/passwd && \
    echo 'sizegate:x:65532:' >/root-fs/etc/group

FROM scratch
ARG COMMIT=unknown
ARG VERSION=0.22.0
LABEL org.opencontainers.image.title="sizegate" \
      org.opencontainers.image.description="A Kafka proxy that enforces message size policy and explains every refusal" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$COMMIT" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=build /root-fs /
USER 65532:65532
# Listen on all interfaces, because clients and Prometheus connect from outside the container. Set the address that
# clients should use with listener.advertised_host or SIZEGATE__LISTENER__ADVERTISED_HOST. The page and the API answer other hosts only
# with admin.token_file or admin.trusted_networks.
ENV SIZEGATE__LISTENER__BIND=0.0.0.0:19092 \
    SIZEGATE__ADMIN__BIND=0.0.0.0:9644
EXPOSE 19092 19093-19102 9644
# sizegate is not ready until it reaches a broker. The start period gives Kafka time to start.
HEALTHCHECK --interval=10s --timeout=3s --start-period=60s --retries=3 CMD ["/sizegate", "check", "--ready"]
# On SIGTERM, sizegate stops accepting connections and finishes in-flight requests for up to 25 s (--drain-timeout).
# Set the container's stop timeout to 30 s.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/sizegate"]
CMD ["run"]
