//! Renders the `cluster` and `listener` sections.

use serde_json::{Value, json};

use super::{format_ranges, path, section, texts};
use crate::files::redact::{HIDDEN, without_credentials};
use crate::raw::scalars::duration_text;
use crate::types::sizes::size_text;
use crate::types::{
    Advertise, Bearer, ClientTls, Config, Identity, Listener, Sasl, ServerTls, TlsOverrides,
    TokenSource,
};

pub(super) fn cluster(config: &Config) -> Value {
    let cluster = &config.cluster;
    let admin = section([
        ("bootstrap_servers", texts(&config.admin_listener.servers)),
        ("sasl", cluster.admin_sasl.as_ref().map(sasl)),
        ("tls", control_plane_tls(config)),
        (
            "refresh_interval",
            Some(json!(duration_text(cluster.refresh_interval))),
        ),
    ]);
    section([
        ("bootstrap_servers", texts(&cluster.bootstrap_servers)),
        (
            "broker_addresses",
            (!cluster.broker_addresses.is_empty()).then(|| {
                let pairs = cluster.broker_addresses.iter();
                pairs.map(|(from, to)| json!({"advertised": from.to_string(), "connect": to.to_string()})).collect()
            }),
        ),
        ("tls", cluster.tls.as_ref().map(client_tls)),
        ("admin", Some(admin)),
    ])
}

fn control_plane_tls(config: &Config) -> Option<Value> {
    match &config.admin_listener.tls {
        TlsOverrides::None => None,
        TlsOverrides::Disabled => Some(json!({"enabled": false})),
        TlsOverrides::Enabled(own) => Some(client_tls(own)),
    }
}

fn sasl(sasl: &Sasl) -> Value {
    let Bearer { source, extensions } = match sasl {
        Sasl::OAuthBearer(bearer) => bearer,
        Sasl::Plain(user) | Sasl::ScramSha256(user) | Sasl::ScramSha512(user) => {
            return json!({"mechanism": sasl.mechanism(), "username": user.username, "password": HIDDEN});
        }
    };
    let (source_key, source) = match source {
        TokenSource::ClientCredentials(oauth) => (
            "oauth",
            section([
                (
                    "token_endpoint",
                    Some(json!(without_credentials(&oauth.token_endpoint))),
                ),
                ("client_id", Some(json!(oauth.client_id))),
                ("client_secret", Some(json!(HIDDEN))),
                ("scope", oauth.scope.as_ref().map(|scope| json!(scope))),
                ("urlencode", oauth.urlencode.then_some(json!(true))),
                ("ca_file", oauth.ca_file.as_deref().map(path)),
            ]),
        ),
        TokenSource::File(file) => ("token_file", path(file)),
        TokenSource::MskIam { region } => ("aws_msk_iam", json!({"region": region})),
    };
    section([
        ("mechanism", Some(json!(sasl.mechanism()))),
        (source_key, Some(source)),
        (
            "extensions",
            (!extensions.is_empty()).then(|| extensions.iter().cloned().collect()),
        ),
    ])
}

fn client_tls(tls: &ClientTls) -> Value {
    let identity = tls.identity.as_ref();
    section([
        ("ca_file", tls.ca_file.as_deref().map(path)),
        (
            "cert_file",
            identity.map(|identity| path(&identity.cert_file)),
        ),
        (
            "key_file",
            identity.map(|identity| path(&identity.key_file)),
        ),
        (
            "server_name",
            tls.server_name.as_ref().map(|name| json!(name)),
        ),
        ("sni_name", tls.sni_name.as_ref().map(|name| json!(name))),
        (
            "verify_name",
            tls.verify_name.as_ref().map(|name| json!(name)),
        ),
    ])
}

fn server_tls(tls: &ServerTls) -> Value {
    let Identity {
        cert_file,
        key_file,
    } = &tls.identity;
    section([
        ("cert_file", Some(path(cert_file))),
        ("key_file", Some(path(key_file))),
        ("client_ca_file", tls.client_ca_file.as_deref().map(path)),
    ])
}

pub(super) fn listener(listener: &Listener) -> Value {
    let (host, node_ports, sni) = match &listener.advertise {
        Advertise::NodePorts {
            host,
            first,
            node_ids,
            is_derived,
            advertised_first,
        } => (
            Some(json!(host)),
            Some(section([
                ("first", Some(json!(first))),
                (
                    "node_ids",
                    (!is_derived).then(|| json!(format_ranges(node_ids))),
                ),
                ("count", is_derived.then(|| json!(node_ids.len()))),
                ("advertised_first", advertised_first.map(|port| json!(port))),
            ])),
            None,
        ),
        Advertise::Sni {
            bootstrap,
            node,
            advertised_port,
        } => (
            None,
            None,
            Some(json!({"bootstrap": bootstrap, "node": node, "advertised_port": advertised_port})),
        ),
    };
    section([
        ("bind", Some(json!(listener.bind.to_string()))),
        ("advertised_host", host),
        ("node_ports", node_ports),
        ("sni", sni),
        ("tls", listener.tls.as_ref().map(server_tls)),
        (
            "proxy_protocol",
            listener.proxy_protocol.as_ref().map(|it| {
                section([
                    ("trusted_networks", texts(&it.trusted_networks)),
                    ("required", it.is_required.then_some(json!(true))),
                ])
            }),
        ),
        (
            "frame_bytes",
            Some(json!(size_text(u64::from(listener.frame_bytes)))),
        ),
        ("max_connections", Some(json!(listener.max_connections))),
        (
            "idle_timeout",
            Some(json!(duration_text(listener.idle_timeout))),
        ),
    ])
}
