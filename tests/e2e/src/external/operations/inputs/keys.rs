//! Tests keys, certificates and secrets in the formats that common tools produce.

use super::{MAKE_CERTIFICATES, MAKE_VERSION_1};
use crate::inputs::keys::listener;
use crate::inputs::{Folder, MINIMAL, advised_commands, assert_has};

fn with_certificates() -> Folder {
    let folder = Folder::new();
    folder.shell(MAKE_CERTIFICATES);
    folder
}

#[test]
fn a_damaged_key_file_is_described() {
    let folder = with_certificates();
    let one_line = "is on one line: PEM needs its line breaks";
    for (damage, expected) in [
        ("tr '\\n' ' '", one_line),
        ("awk '{printf \"%s\\\\n\", $0}'", one_line),
        (
            "sed 's/^/  /'",
            "is not valid PEM: `-----BEGIN` must start its line",
        ),
        (
            "head -n 2",
            "is not valid PEM: a `-----BEGIN` line has no matching `-----END` line",
        ),
        (
            "sed 2d",
            "holds a damaged key or one of an unsupported type",
        ),
    ] {
        folder.shell(&format!("{damage} < server.key > bad.key"));
        assert_has(
            &folder.rejected(listener("server.pem", "bad.key")),
            &format!("F:5: listener.tls.key_file: `bad.key` {expected}"),
        );
    }
}

#[test]
fn other_formats_are_named_and_the_advised_commands_convert_them() {
    let folder = with_certificates();
    let keystore = "openssl pkcs12 -export -in server.pem -inkey server.key -passout pass:secret";
    let passwords = "-srcstorepass secret -deststorepass secret";
    for (make, name, has_certificate) in [
        (
            "openssl pkcs8 -topk8 -in server.key -passout pass:secret -out FILE",
            "an encrypted private key",
            false,
        ),
        (
            "openssl ec -aes128 -in server.key -passout pass:secret -out FILE",
            "an encrypted private key",
            false,
        ),
        (
            "openssl pkey -in server.key -outform DER -out FILE",
            "binary (DER)",
            false,
        ),
        ("base64 < server.key > FILE", "base64-encoded PEM", false),
        (&format!("{keystore} -out FILE"), "a PKCS#12 keystore", true),
        (
            &format!(
                "{keystore} -out p12; keytool -importkeystore -srckeystore p12 -destkeystore FILE -deststoretype JKS {passwords}"
            ),
            "a Java keystore (JKS)",
            true,
        ),
    ] {
        folder.shell(&format!("rm -f FILE converted.pem; {make}"));
        let cert = |file| if has_certificate { file } else { "server.pem" };
        let error = folder.rejected(listener(cert("FILE"), "FILE"));
        assert_has(&error, &format!("listener.tls.key_file: `FILE` is {name}"));
        for command in advised_commands(error.lines().next().unwrap()) {
            // Pass the password as an argument, where a person would type it at the prompt.
            folder.shell(&match command.split(' ').next() {
                Some("openssl") => format!("{command} -passin pass:secret"),
                Some("keytool") => format!("{command} {passwords}"),
                _ => command.to_owned(),
            });
        }
        folder.accepted(listener(cert("converted.pem"), "converted.pem"));
    }
}

#[test]
fn an_ec_key_from_keytool_is_repaired_as_advised() {
    let folder = Folder::new();
    folder.shell("keytool -genkeypair -keyalg EC -groupname secp256r1 -dname CN=localhost -keystore FILE -storepass secret");
    let error = folder.rejected(listener("FILE", "FILE"));
    folder.shell(&format!(
        "{} -passin pass:secret",
        advised_commands(&error)[0]
    ));

    let error = folder.rejected(listener("converted.pem", "converted.pem"));
    assert_has(&error, "An EC key from keytool lacks its public key");
    folder.shell(&advised_commands(&error)[0].replace("FILE", "converted.pem"));
    folder.accepted(listener("converted.pem", "key.pem"));
}

#[test]
fn a_key_must_belong_to_the_first_certificate() {
    let folder = with_certificates();
    assert_has(
        &folder.rejected(listener("server.pem", "ca.key")),
        "F:5: listener.tls.key_file: the key does not match the first certificate in `server.pem`",
    );
    folder.shell("cat ca.pem server.pem > reversed.pem; cat server.pem ca.pem > chain.pem");
    let error = folder.rejected(listener("reversed.pem", "server.key"));
    assert_has(
        &error,
        "F:4: listener.tls.cert_file: the key belongs to certificate 2 in `reversed.pem`",
    );
    assert_has(&error, "own certificate goes first");
    folder.accepted(listener("chain.pem", "server.key"));
}

#[test]
fn a_version_1_certificate_of_our_own_is_reissued_as_advised() {
    let folder = with_certificates();
    folder.shell(MAKE_VERSION_1);
    let error = folder.rejected(listener("server.pem", "server.key"));
    assert_has(&error, "is X.509 version 1");
    folder.shell(advised_commands(&error)[0]);
    folder.accepted(listener("server.pem", "server.key"));
}

#[test]
fn byte_order_marks_in_pem_files_are_ignored() {
    let folder = with_certificates();
    folder.shell(
        "for file in ca.pem server.pem server.key; do { printf '\\xef\\xbb\\xbf'; cat $file; } > bom-$file; done
         cat bom-server.pem ca.pem > chain.pem
         cat bom-ca.pem server.pem > reversed.pem",
    );
    for cert in ["bom-server.pem", "chain.pem"] {
        folder.accepted(listener(cert, "bom-server.key") + "    client_ca_file: bom-ca.pem\n");
    }
    assert_has(
        &folder.rejected(listener("reversed.pem", "bom-server.key")),
        "the key belongs to certificate 2",
    );
}

#[test]
fn an_unusable_ca_is_rejected_with_or_without_a_byte_order_mark() {
    let folder = with_certificates();
    let good = std::fs::read_to_string(folder.path("ca.pem")).unwrap();
    let yaml = "cluster: {bootstrap_servers: ['127.0.0.1:1'], tls: {ca_file: cas.pem}}\n\
                listener: {tls: {cert_file: server.pem, key_file: server.key, client_ca_file: cas.pem}}";
    // The first body is valid base64 but not a certificate. The second is not base64.
    for body in ["AAAA", "!!!!"] {
        let bad = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        for text in [
            format!("\u{feff}{bad}{good}"),
            format!("{good}\u{feff}{bad}"),
            format!("{bad}{good}"),
            format!("\u{feff}{bad}"),
            format!("\u{feff}{good}{bad}"),
        ] {
            folder.write("cas.pem", text);
            assert_has(&folder.rejected(yaml), "cluster.tls.ca_file");
        }
    }
}

#[test]
fn a_binary_secret_is_rejected_with_a_command_that_makes_a_good_one() {
    let folder = Folder::new();
    folder.write("FILE", [0xff; 32]);
    let store = folder.path("claims");
    let yaml = format!(
        "{MINIMAL}claim_check: {{store: 'file://{store}', keys: [{{id: k1, secret_file: FILE}}]}}"
    );
    folder.shell(advised_commands(&folder.rejected(&yaml))[0]);
    folder.accepted(&yaml);
}
