//! Generates a certificate authority and leaf certificates as PEM files. Keys use PKCS#8, the only
//! format that Kafka accepts.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// A directory of generated certificates and keys.
#[derive(Debug, Clone)]
pub struct Certs {
    dir: PathBuf,
}

impl Certs {
    /// Generates a certificate authority and three leaf certificates: `server` (localhost,
    /// 127.0.0.1, ::1, `*.kafka.test`), `client` and `expired`. The `expired` certificate can be
    /// used by a server or a client, and its validity ended in 2021.
    pub fn generate(dir: &Path) -> Self {
        fs::create_dir_all(dir).unwrap();
        let ca_key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.distinguished_name
            .push(DnType::CommonName, "sizegate test authority");
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca_pem = ca.self_signed(&ca_key).unwrap().pem();
        fs::write(dir.join("ca.pem"), &ca_pem).unwrap();
        let issuer = Issuer::new(ca, ca_key);

        let leaf = |name: &str, names: &[&str], uses: &[ExtendedKeyUsagePurpose]| {
            let key = KeyPair::generate().unwrap();
            let mut params =
                CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>())
                    .unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.extended_key_usages = uses.to_vec();
            if name == "expired" {
                params.not_before = rcgen::date_time_ymd(2020, 1, 1);
                params.not_after = rcgen::date_time_ymd(2021, 1, 1);
            }
            let pem = params.signed_by(&key, &issuer).unwrap().pem();
            fs::write(dir.join(format!("{name}.crt")), &pem).unwrap();
            fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
            // Kafka's PEM key store holds the key and the certificate chain in one file.
            fs::write(
                dir.join(format!("{name}.pem")),
                format!("{}{pem}{ca_pem}", key.serialize_pem()),
            )
            .unwrap();
        };
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        leaf(
            "server",
            &[
                "localhost",
                "127.0.0.1",
                "::1",
                "*.kafka.test",
                "kafka.test",
            ],
            &[ServerAuth, ClientAuth],
        );
        leaf("client", &["client.test"], &[ClientAuth]);
        leaf(
            "expired",
            &["localhost", "127.0.0.1"],
            &[ServerAuth, ClientAuth],
        );
        Self {
            dir: dir.to_path_buf(),
        }
    }

    /// Returns the path of the authority's certificate.
    pub fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Returns the path of a leaf certificate: `server`, `client` or `expired`.
    pub fn cert(&self, leaf: &str) -> PathBuf {
        self.dir.join(format!("{leaf}.crt"))
    }

    /// Returns the path of a leaf certificate's private key.
    pub fn key(&self, leaf: &str) -> PathBuf {
        self.dir.join(format!("{leaf}.key"))
    }

    /// Returns the path of a PEM key store with a leaf's private key and chain, for Kafka and its
    /// Java clients.
    pub fn store(&self, leaf: &str) -> PathBuf {
        self.dir.join(format!("{leaf}.pem"))
    }
}
