//! Tests that configuration, key and certificate files load in the forms in which people save them.

mod brokers;
mod configs;
mod keys;
mod rotation;
mod startable;

/// A script that creates `ca.pem`, `ca.key`, `server.csr`, `server.key`, and a `server.pem` for
/// localhost.
const MAKE_CERTIFICATES: &str = "
    new='-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes'
    openssl req -x509 $new -days 30 -subj /CN=ca -keyout ca.key -out ca.pem
    openssl req -new $new -subj /CN=localhost -keyout server.key -out server.csr
    openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 30 -extfile <(echo subjectAltName=DNS:localhost) -out server.pem
";

/// A script that replaces `server.pem` with an X.509 version 1 certificate. OpenSSL 3.1 and earlier
/// create such certificates by default, and later releases need `-x509v1`.
const MAKE_VERSION_1: &str = "
    openssl req -x509v1 -in server.csr -CA ca.pem -CAkey ca.key -days 30 -config /dev/null -out server.pem ||
    openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 30 -out server.pem
";
