//! Runs real object stores: two different S3 servers and Azurite. Tests access them with clients
//! that share no code with sizegate.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use serde_json::{Value, json};

use super::process::{Supervised, new_dir};
use super::programs::{self, Program};
use super::store_link::StoreLink;
use super::{HANG_TIMEOUT, eventually, http, ports, unique};

const KEY: &str = "access-key";
pub const SECRET: &str = "secret-key-of-the-tests";

/// An S3 server implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    /// Stores objects in memory and accepts wrong checksums.
    Moto,
    /// Stores objects in files, and validates signatures and checksums.
    S3sFs,
    /// A production server, which only `make stress` installs.
    Minio,
}

impl Server {
    /// The servers that every test suite has.
    pub const ALL: [Self; 2] = [Self::Moto, Self::S3sFs];
}

/// One test's bucket on a shared server.
pub struct Bucket {
    port: u16,
    pub name: String,
}

/// Azurite's default account, whose name and key are published in its documentation.
const AZURE_ACCOUNT: &str = "devstoreaccount1";
const AZURE_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A container on a dedicated Azurite server.
pub struct Azurite {
    port: u16,
    _process: Supervised,
}

impl Azurite {
    pub fn start() -> Self {
        let modules = programs::script("install/object-stores.sh", &["azurite"]);
        let dir = new_dir("azurite");
        let port = ports::free_ports(1);
        let mut command = Command::new("node");
        command.arg(modules.join("azurite/dist/src/blob/main.js"));
        command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string()]);
        command
            .args(["--skipApiVersionCheck", "--silent", "--location"])
            .arg(&dir);
        let process = Supervised::spawn(&command, &dir);
        eventually(HANG_TIMEOUT, "Azurite responds", || {
            assert!(
                process.is_running(),
                "Azurite exited\n{}",
                process.output_tail()
            );
            http::get(([127, 0, 0, 1], port).into(), "/").ok()
        });
        let azurite = Self {
            port,
            _process: process,
        };
        azurite.ask("create");
        azurite
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{AZURE_ACCOUNT}", self.port)
    }

    /// Returns the `store` and `store_options` keys of `claim_check`, indented by two spaces.
    pub fn yaml(&self) -> String {
        format!(
            "  store: az://claims/all\n  store_options: {{endpoint: '{}', account_name: {AZURE_ACCOUNT}, \
             account_key: '{AZURE_KEY}', allow_http: 'true'}}\n",
            self.endpoint()
        )
    }

    /// Returns all objects except for markers, in key order.
    pub fn objects(&self) -> Vec<Object> {
        Object::values(&self.ask("list"))
    }

    fn ask(&self, action: &str) -> Vec<Value> {
        Program::stores("azure.py")
            .arg("endpoint", self.endpoint())
            .arg("account", AZURE_ACCOUNT)
            .arg("key", AZURE_KEY)
            .arg("container", "claims")
            .arg("do", action)
            .run()
            .lines
    }
}

/// An object as the independent client reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub key: String,
    pub size: u64,
    pub sha256: String,
    /// The checksum that the store keeps, in base64.
    pub checksum: Option<String>,
}

impl Object {
    /// Reads a listing, leaving out the markers.
    fn values(lines: &[Value]) -> Vec<Self> {
        let objects = lines.iter().map(Self::read);
        objects.filter(|object| !is_marker(&object.key)).collect()
    }

    fn read(line: &Value) -> Self {
        let text = |field: &str| line[field].as_str().map(str::to_owned);
        Self {
            key: text("key").unwrap(),
            size: line["size"].as_u64().unwrap(),
            sha256: text("sha256").unwrap(),
            checksum: text("checksum"),
        }
    }
}

/// The servers that were started, each with its port.
static SERVERS: Mutex<Vec<(Server, u16, Supervised)>> = Mutex::new(Vec::new());

fn port_of(server: Server) -> u16 {
    super::toolchain::require("an object store server");
    let mut servers = super::lock(&SERVERS);
    if let Some((_, port, _)) = servers.iter().find(|(kind, _, _)| *kind == server) {
        return *port;
    }
    let port = ports::free_ports(1);
    let dir = new_dir("store");
    let port_text = port.to_string();
    let mut command = match server {
        Server::Moto => {
            let python = programs::script("install/object-stores.sh", &["moto"]);
            // Run Moto as a module. Its launcher script hard-codes the path of the checkout that
            // installed it, which may be another checkout that shares the cache.
            let mut command = Command::new(python);
            command.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", &port_text]);
            command
        }
        Server::Minio => {
            let mut command =
                Command::new(programs::script("install/object-stores.sh", &["minio"]));
            command.args([
                "server",
                "--quiet",
                "--address",
                &format!("127.0.0.1:{port}"),
                "--certs-dir",
            ]);
            command.args([dir.join("certs"), dir.join("buckets")]);
            command.envs([
                ("MINIO_ROOT_USER", KEY),
                ("MINIO_ROOT_PASSWORD", SECRET),
                ("MINIO_BROWSER", "off"),
                ("MINIO_UPDATE", "off"),
            ]);
            command
        }
        Server::S3sFs => {
            let mut command =
                Command::new(programs::script("install/object-stores.sh", &["s3s-fs"]));
            let folder = dir.join("buckets");
            std::fs::create_dir_all(&folder).unwrap();
            command.args(["--host", "127.0.0.1", "--port", &port_text]);
            command
                .args(["--access-key", KEY, "--secret-key", SECRET])
                .arg(folder);
            command
        }
    };
    command.env("RUST_LOG", "warn");
    let process = Supervised::spawn(&command, &dir);
    eventually(HANG_TIMEOUT, &format!("{server:?} responds"), || {
        assert!(
            process.is_running(),
            "{server:?} exited\n{}",
            process.output_tail()
        );
        http::get(([127, 0, 0, 1], port).into(), "/").ok()
    });
    servers.push((server, port, process));
    port
}

impl Bucket {
    /// Creates an empty bucket with a unique name.
    pub fn new(server: Server) -> Self {
        Self::named(server, &unique("claims"))
    }

    /// Creates an empty bucket with this name, which no other test may use.
    pub fn named(server: Server, name: &str) -> Self {
        let bucket = Self {
            port: port_of(server),
            name: name.to_owned(),
        };
        bucket.ask("create", &[]);
        bucket
    }

    /// Returns the `store` and `store_options` keys of `claim_check`, indented by two spaces.
    pub fn yaml(&self) -> String {
        self.yaml_with_credentials(KEY, SECRET)
    }

    /// Returns the same configuration as [`Self::yaml`], but with these credentials.
    pub fn yaml_with_credentials(&self, key: &str, secret: &str) -> String {
        format!(
            "  store: s3://{}/all\n  store_options: {{endpoint: 'http://127.0.0.1:{}', region: us-east-1, \
             allow_http: 'true', access_key_id: {key}, secret_access_key: {secret}}}\n",
            self.name, self.port
        )
    }

    /// Returns the environment variables that give rclone this server as the remote `store`.
    pub fn rclone_remote(&self) -> Vec<(&'static str, String)> {
        let endpoint = format!("http://{}", self.address());
        let variables = [
            ("RCLONE_CONFIG", "/dev/null"),
            ("RCLONE_CONFIG_STORE_TYPE", "s3"),
            ("RCLONE_CONFIG_STORE_PROVIDER", "Other"),
            ("RCLONE_CONFIG_STORE_ENDPOINT", &endpoint),
            ("RCLONE_CONFIG_STORE_ACCESS_KEY_ID", KEY),
            ("RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY", SECRET),
            // rclone 1.60 fails if this variable names a file.
            ("AWS_CA_BUNDLE", ""),
        ];
        Vec::from(variables.map(|(name, value)| (name, value.to_owned())))
    }

    /// Returns the server's address.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Starts a [`StoreLink`] to the server. Returns the link, and the configuration that makes
    /// sizegate connect through it.
    pub fn behind_link(&self) -> (StoreLink, String) {
        let link = StoreLink::start(self.port);
        let address = |port: u16| format!("127.0.0.1:{port}");
        let yaml = self
            .yaml()
            .replace(&address(self.port), &address(link.port));
        (link, yaml)
    }

    /// Returns all objects except for markers, in key order.
    pub fn objects(&self) -> Vec<Object> {
        let mut objects: Vec<Object> = Object::values(&self.ask("list", &[]));
        objects.sort_by(|a, b| a.key.cmp(&b.key));
        objects
    }

    /// Moves every object, including the markers, from one top-level folder to another.
    pub fn move_folder(&self, from: &str, to: &str) {
        for object in self.ask("list", &[]).iter().map(Object::read) {
            if let Some(name) = object.key.strip_prefix(&format!("{from}/")) {
                let target = format!("{to}/{name}");
                self.ask("rename", &[("object", &object.key), ("to", &target)]);
            }
        }
    }

    /// Makes the bucket keep every version of an object.
    pub fn enable_versioning(&self) {
        self.ask("versioning", &[]);
    }

    pub fn delete(&self, key: &str) {
        self.ask("delete", &[("object", key)]);
    }

    pub fn put(&self, key: &str, text: &str) {
        self.ask("put", &[("object", key), ("text", text)]);
    }

    /// Stores the content of a file.
    pub fn upload(&self, key: &str, file: &std::path::Path) {
        self.ask(
            "upload",
            &[("object", key), ("file", file.to_str().unwrap())],
        );
    }

    fn ask(&self, action: &str, more: &[(&str, &str)]) -> Vec<Value> {
        let endpoint = format!("http://127.0.0.1:{}", self.port);
        let mut request = json!({
            "endpoint": endpoint, "key": KEY, "secret": SECRET, "bucket": self.name, "do": action,
        });
        for (key, value) in more {
            request[*key] = json!(value);
        }
        let mut client = super::lock(&CLIENT);
        let lines = client.get_or_insert_with(S3Client::start).ask(&request);
        lines.unwrap_or_else(|| {
            let status = client.take().map(|mut client| client.process.wait());
            panic!("tests/stores/s3.py did not {action}: {status:?}, see above")
        })
    }
}

/// The S3 client that all tests share, because loading boto3 takes longer than the requests do. The
/// client exits when its standard input closes, which happens when the test process exits.
static CLIENT: Mutex<Option<S3Client>> = Mutex::new(None);

struct S3Client {
    process: Child,
    requests: ChildStdin,
    lines: Lines<BufReader<ChildStdout>>,
}

impl S3Client {
    fn start() -> Self {
        let mut process = Command::new(programs::script("install/object-stores.sh", &["moto"]))
            .arg(programs::repo().join("tests/stores/s3.py"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Python starts");
        Self {
            requests: process.stdin.take().unwrap(),
            lines: BufReader::new(process.stdout.take().unwrap()).lines(),
            process,
        }
    }

    /// Sends a request and returns the reply, or `None` if the program failed and exited.
    fn ask(&mut self, request: &Value) -> Option<Vec<Value>> {
        writeln!(self.requests, "{request}").ok()?;
        let mut said = Vec::new();
        loop {
            match self.lines.next()?.ok()?.as_str() {
                "" => return Some(said),
                line => said.push(serde_json::from_str(line).unwrap()),
            }
        }
    }
}

/// One test's store: a local folder or an S3 bucket. Its methods bypass sizegate, and take keys
/// relative to the store's root folder.
pub enum Store {
    Folder(PathBuf),
    Bucket(Bucket),
}

impl Drop for Store {
    fn drop(&mut self) {
        if let Self::Folder(folder) = self {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

/// The folder in a bucket that [`Bucket::yaml`] names.
const BUCKET_PREFIX: &str = "all/";

impl Store {
    pub fn folder() -> Self {
        Self::Folder(new_dir("claims"))
    }

    pub fn bucket(server: Server) -> Self {
        Self::Bucket(Bucket::new(server))
    }

    /// Returns the `store` and `store_options` keys of `claim_check`, indented by two spaces.
    pub fn yaml(&self) -> String {
        match self {
            Self::Folder(folder) => format!("  store: file://{}\n", folder.display()),
            Self::Bucket(bucket) => bucket.yaml(),
        }
    }

    /// Returns the sorted keys of all objects except for markers.
    pub fn keys(&self) -> Vec<String> {
        let mut keys = match self {
            Self::Folder(folder) => files_below(folder),
            Self::Bucket(bucket) => {
                let objects = bucket.objects().into_iter();
                objects
                    .map(|object| object.key.trim_start_matches(BUCKET_PREFIX).to_owned())
                    .collect()
            }
        };
        keys.sort();
        keys
    }

    pub fn delete(&self, key: &str) {
        match self {
            Self::Folder(folder) => fs::remove_file(folder.join(key)).unwrap(),
            Self::Bucket(bucket) => bucket.delete(&format!("{BUCKET_PREFIX}{key}")),
        }
    }

    pub fn put(&self, key: &str, text: &str) {
        match self {
            Self::Folder(folder) => {
                let path = folder.join(key);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Self::Bucket(bucket) => bucket.put(&format!("{BUCKET_PREFIX}{key}"), text),
        }
    }

    /// Stores an object that need not be text.
    pub fn put_bytes(&self, key: &str, object: &[u8]) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, object).unwrap();
        match self {
            Self::Folder(folder) => drop(fs::copy(&file, folder.join(key)).unwrap()),
            Self::Bucket(bucket) => bucket.upload(&format!("{BUCKET_PREFIX}{key}"), file.path()),
        }
    }

    pub fn rename(&self, key: &str, to: &str) {
        match self {
            Self::Folder(folder) => {
                let to = folder.join(to);
                fs::create_dir_all(to.parent().unwrap()).unwrap();
                fs::rename(folder.join(key), to).unwrap();
            }
            Self::Bucket(bucket) => {
                let [key, to] = [key, to].map(|key| format!("{BUCKET_PREFIX}{key}"));
                bucket.ask("rename", &[("object", &key), ("to", &to)]);
            }
        }
    }
}

/// Returns whether a key or path names one of sizegate's markers, rather than an offloaded value.
pub fn is_marker(key: impl AsRef<std::path::Path>) -> bool {
    let mut parts = key.as_ref().iter().filter_map(|part| part.to_str());
    // Match by prefix, because a file that is still being written has a suffix.
    parts.any(|part| part.starts_with("=topic") || part == "=keys")
}

/// Returns the sorted relative paths of all files under a folder, except for markers.
pub fn files_below(folder: &std::path::Path) -> Vec<String> {
    let mut files = all_files_below(folder);
    files.retain(|file| !is_marker(file));
    files
}

/// Returns the sorted relative paths of all files under a folder.
pub fn all_files_below(folder: &std::path::Path) -> Vec<String> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                files.push(path.strip_prefix(folder).unwrap().display().to_string());
            }
        }
    }
    files.sort();
    files
}
