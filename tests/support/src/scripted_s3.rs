//! A mock S3 server that runs in the test process. It stores objects in memory, and injects the
//! faults that a test scripts.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sizegate_ticket::ObjectKey;
use tokio_util::sync::CancellationToken;

use crate::stores::is_marker;

/// A fault that the server injects into a request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Responds with this HTTP status and S3 error code.
    Error(u16, &'static str),
    /// Closes the connection without processing the request or responding.
    Reset,
    /// Declares the object's full length, but closes the connection halfway through the body.
    Cut,
    /// Keeps the connection open without processing the request or responding.
    Silence,
    /// Returns the object with one byte changed.
    Tampered,
    /// Processes the request, then closes the connection without responding.
    ResetAfterProcessing,
    /// Processes the request, but never responds.
    HangAfterProcessing,
    /// Closes the connection before reading the request's body.
    ResetBeforeBody,
    /// Processes the request after a delay of one second. Works only with
    /// [`S3::set_persistent_fault`].
    Delayed,
    /// Processes the request normally. Use this in a script to apply the next fault to a later
    /// request.
    NoFault,
    /// Processes the request after the test cancels the token. While the request waits,
    /// [`S3::request_count`] counts it under the method `HELD`.
    Held(CancellationToken),
}

#[derive(Default)]
pub struct Bucket {
    /// An HTTP method, and the fault to inject into every request that uses that method.
    always: Option<(String, Fault)>,
    /// Whether listing is denied. As on S3, a missing object then returns 403 instead of 404.
    denies_missing: bool,
    /// Whether a write with `If-None-Match` fails with 501.
    lacks_conditional_writes: bool,
    objects: HashMap<String, (Vec<u8>, SystemTime)>,
    faults: VecDeque<(String, Fault)>,
    /// The arrival time, method and path of each request.
    seen: Vec<(Instant, String)>,
    /// The checksum that each upload declared.
    checksums: Vec<String>,
}

#[derive(Clone)]
pub struct S3 {
    bucket: Arc<Mutex<Bucket>>,
    pub port: u16,
}

impl S3 {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let s3 = Self {
            bucket: Arc::default(),
            port: listener.local_addr().unwrap().port(),
        };
        let serving = s3.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(stream.unwrap()));
            }
        });
        s3
    }

    pub fn script(&self, method: &str, faults: impl IntoIterator<Item = Fault>) {
        let faults = faults.into_iter().map(|fault| (method.to_owned(), fault));
        self.bucket.lock().unwrap().faults.extend(faults);
    }

    pub fn request_count(&self, method: &str) -> usize {
        let bucket = self.bucket.lock().unwrap();
        bucket
            .seen
            .iter()
            .filter(|(_, seen)| seen.starts_with(method))
            .count()
    }

    /// Returns the times of all GET requests by path, excluding those for the trash.
    pub fn get_times_by_path(&self) -> BTreeMap<String, Vec<Instant>> {
        let mut looks: BTreeMap<String, Vec<Instant>> = BTreeMap::new();
        for (at, seen) in &self.bucket.lock().unwrap().seen {
            let path = seen
                .strip_prefix("GET ")
                .filter(|path| !path.contains("/trash/"));
            if let Some(path) = path {
                looks.entry(path.to_owned()).or_default().push(*at);
            }
        }
        looks
    }

    /// Sets the fault for every later request with this method.
    pub fn set_persistent_fault(&self, method: &str, fault: Option<Fault>) {
        self.bucket.lock().unwrap().always = fault.map(|fault| (method.to_owned(), fault));
    }

    /// Denies listing from now on, so that a missing object returns 403 instead of 404.
    pub fn deny_missing(&self) {
        self.bucket.lock().unwrap().denies_missing = true;
    }

    /// Answers every conditional write with 501 from now on.
    pub fn reject_conditional_writes(&self) {
        self.bucket.lock().unwrap().lacks_conditional_writes = true;
    }

    /// Deletes all objects except for markers.
    pub fn delete_objects(&self) {
        let objects = &mut self.bucket.lock().unwrap().objects;
        objects.retain(|key, _| is_marker(key));
    }

    /// Returns the `store` and `store_options` keys of `claim_check`, indented by two spaces.
    pub fn yaml(&self) -> String {
        format!(
            "  store: s3://bucket/claims\n  store_options: {{endpoint: 'http://127.0.0.1:{}', region: eu-west-1, \
             allow_http: 'true', access_key_id: k, secret_access_key: s}}\n",
            self.port
        )
    }

    /// Returns the YAML that configures this server as Google Cloud Storage, with a service account
    /// that needs no token.
    pub fn google_yaml(&self) -> String {
        let account = "{\"private_key\": \"p\", \"private_key_id\": \"i\", \"client_email\": \"e\", \"disable_oauth\": true}";
        format!(
            "  store: gs://bucket/claims\n  store_options: {{base_url: 'http://127.0.0.1:{}', allow_http: 'true', \
             service_account_key: '{account}'}}\n",
            self.port
        )
    }

    /// Returns the checksum that each upload declared.
    pub fn checksums(&self) -> Vec<String> {
        self.bucket.lock().unwrap().checksums.clone()
    }

    /// Returns the number of objects, excluding markers.
    pub fn objects(&self) -> usize {
        let objects = &self.bucket.lock().unwrap().objects;
        objects.keys().filter(|key| !is_marker(key)).count()
    }

    pub fn put(&self, place: &ObjectKey, object: &[u8], written: SystemTime) {
        let key = format!("/bucket/claims/{}", place.key());
        let mut bucket = self.bucket.lock().unwrap();
        bucket.objects.insert(key, (object.to_vec(), written));
    }

    pub fn object(&self, place: &ObjectKey) -> Option<Vec<u8>> {
        let key = format!("/bucket/claims/{}", place.key());
        let bucket = self.bucket.lock().unwrap();
        bucket.objects.get(&key).map(|(object, _)| object.clone())
    }

    fn serve(&self, stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut head = Vec::new();
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            if line == "\r\n" {
                break;
            }
            head.push(line.trim_end().to_owned());
        }
        let mut words = head[0].split(' ');
        let method = words.next().unwrap().to_owned();
        let path = words.next().unwrap();
        let path = percent_decoded(path);
        let header = |name: &str| {
            head.iter().find_map(|line| {
                let (key, value) = line.split_once(": ")?;
                key.eq_ignore_ascii_case(name).then(|| value.to_owned())
            })
        };
        if let Some(checksum) = header("x-amz-checksum-sha256").filter(|_| is_scripted(&path)) {
            self.bucket.lock().unwrap().checksums.push(checksum);
        }
        match self.take_early_fault(&method, &path) {
            Some(Fault::Held(token)) => {
                while !token.is_cancelled() {
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
            Some(_) => return,
            None => {}
        }
        let length = header("content-length").map_or(0, |n| n.parse().unwrap());
        let mut body = vec![0; length];
        if reader.read_exact(&mut body).is_err() {
            return;
        }
        let google = header("x-goog-if-generation-match").is_some_and(|of| of == "0");
        let is_create = google || header("if-none-match").is_some();
        let late = self.bucket.lock().unwrap().always.clone();
        if late.is_some_and(|(on, fault)| on == method && matches!(fault, Fault::Delayed)) {
            std::thread::sleep(Duration::from_secs(1));
        }
        let response = self.response(&method, &path, body, is_create);
        response.write(stream, &method);
    }

    /// Takes the next fault if it applies before the request's body is read.
    fn take_early_fault(&self, method: &str, path: &str) -> Option<Fault> {
        let mut bucket = self.bucket.lock().unwrap();
        let seen = match bucket.faults.front().filter(|_| is_scripted(path)) {
            Some((on, Fault::ResetBeforeBody)) if *on == method => format!("{method} {path}"),
            Some((on, Fault::Held(_))) if *on == method => "HELD".to_owned(),
            _ => return None,
        };
        bucket.seen.push((Instant::now(), seen));
        bucket.faults.pop_front().map(|(_, fault)| fault)
    }

    fn response(&self, method: &str, path: &str, body: Vec<u8>, is_create: bool) -> Response {
        let mut bucket = self.bucket.lock().unwrap();
        if is_scripted(path) {
            let seen = format!("{method} {path}");
            bucket.seen.push((Instant::now(), seen));
        }
        let always = bucket.always.clone();
        let fault = match bucket.faults.front() {
            _ if !is_scripted(path) => None,
            Some((on, _)) if on == method => bucket.faults.pop_front().map(|(_, fault)| fault),
            _ => always
                .filter(|(on, _)| on == method)
                .map(|(_, fault)| fault),
        };
        match fault {
            Some(Fault::Error(status, code)) => return Response::error(status, code),
            Some(Fault::Reset) => return Response::Close,
            Some(Fault::Silence) => return Response::Silence,
            _ => {}
        }
        if let Some(prefix) = path.strip_prefix("/bucket?").and_then(listed_prefix) {
            return if bucket.denies_missing {
                Response::error(403, "AccessDenied")
            } else if path.contains("delimiter=") {
                bucket.list_folders(&prefix)
            } else {
                bucket.list(&prefix)
            };
        }
        let there = bucket.objects.get(path).cloned();
        let response = match (method, there) {
            ("GET" | "HEAD", None) if bucket.denies_missing => Response::error(403, "AccessDenied"),
            // DeleteObjects lists the keys in the request body.
            ("POST", _) if path.contains("?delete") => {
                let body = String::from_utf8(body).unwrap();
                for key in body.split("<Key>").skip(1) {
                    let key = key.split("</Key>").next().unwrap();
                    bucket.objects.remove(&format!("/bucket/{key}"));
                }
                Response::Object(b"<DeleteResult/>".to_vec(), SystemTime::now())
            }
            ("DELETE", _) => {
                bucket.objects.remove(path);
                Response::Object(Vec::new(), SystemTime::now())
            }
            ("PUT", _) if is_create && bucket.lacks_conditional_writes => {
                Response::error(501, "NotImplemented")
            }
            ("PUT", Some(_)) if is_create => Response::error(412, "PreconditionFailed"),
            ("PUT", _) => {
                bucket
                    .objects
                    .insert(path.to_owned(), (body, SystemTime::now()));
                Response::Object(Vec::new(), SystemTime::now())
            }
            ("GET" | "HEAD", Some((object, written))) => Response::Object(object, written),
            ("GET" | "HEAD", None) => Response::error(404, "NoSuchKey"),
            other => panic!("{other:?}"),
        };
        match (fault, response) {
            (Some(Fault::ResetAfterProcessing), _) => Response::Close,
            (Some(Fault::HangAfterProcessing), _) => Response::Silence,
            (Some(Fault::Cut), Response::Object(object, written)) => Response::Cut(object, written),
            (Some(Fault::Tampered), Response::Object(mut object, written)) => {
                object[0] ^= 1;
                Response::Object(object, written)
            }
            (_, response) => response,
        }
    }
}

/// Returns whether a request is counted and subject to faults. Three kinds of request are exempt:
/// requests for markers, the periodic listing of topics, and the listing that confirms one object's
/// size.
fn is_scripted(path: &str) -> bool {
    !["/=topic", "/=keys/", "delimiter=", "start-after="]
        .iter()
        .any(|part| path.contains(part))
}

/// Returns the prefix of a request that lists objects.
fn listed_prefix(query: &str) -> Option<String> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs
        .find(|(key, _)| *key == "prefix")
        .map(|(_, prefix)| prefix.to_owned())
}

fn percent_decoded(path: &str) -> String {
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (hex, rest) = part.split_at(2);
        decoded.push(char::from(u8::from_str_radix(hex, 16).unwrap()));
        decoded.push_str(rest);
    }
    decoded
}

impl Bucket {
    fn list_folders(&self, prefix: &str) -> Response {
        let folders: std::collections::BTreeSet<&str> = self
            .objects
            .keys()
            .filter_map(|key| key.strip_prefix("/bucket/")?.strip_prefix(prefix))
            .filter_map(|below| Some(below.split_once('/')?.0))
            .collect();
        let entries: String = folders
            .iter()
            .map(|name| {
                format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
            })
            .collect();
        let body = format!("<ListBucketResult>{entries}</ListBucketResult>");
        Response::Object(body.into_bytes(), SystemTime::now())
    }

    fn list(&self, prefix: &str) -> Response {
        let prefix = format!("/bucket/{prefix}");
        let below = self
            .objects
            .iter()
            .filter(|(key, _)| key.starts_with(&prefix));
        let entries: String = below
            .map(|(key, (object, written))| {
                format!(
                    "<Contents><Key>{}</Key><LastModified>{}</LastModified><ETag>\"e\"</ETag><Size>{}</Size></Contents>",
                    key.trim_start_matches("/bucket/"),
                    sizegate_protocol::text::rfc3339(*written),
                    object.len()
                )
            })
            .collect();
        let body = format!(
            "<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>"
        );
        Response::Object(body.into_bytes(), SystemTime::now())
    }
}

enum Response {
    Error(u16, String),
    Object(Vec<u8>, SystemTime),
    Cut(Vec<u8>, SystemTime),
    Close,
    Silence,
}

impl Response {
    fn error(status: u16, code: &str) -> Self {
        let body = format!(
            "<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>m</Message></Error>"
        );
        Self::Error(status, body)
    }

    fn write(self, mut stream: TcpStream, method: &str) {
        let has_body = method != "HEAD";
        let (status, object, written, sent) = match self {
            Self::Close => return,
            Self::Silence => {
                // Block until the client closes the connection.
                let _ = stream.read(&mut [0]);
                return;
            }
            Self::Error(status, body) => (status, body.into_bytes(), UNIX_EPOCH, usize::MAX),
            Self::Object(object, written) => (200, object, written, usize::MAX),
            Self::Cut(object, written) => {
                let half = object.len() / 2;
                (200, object, written, half)
            }
        };
        let seconds = written.duration_since(UNIX_EPOCH).unwrap().as_secs();
        let head = format!(
            "HTTP/1.1 {status} X\r\ncontent-length: {}\r\netag: \"e\"\r\nlast-modified: {}\r\nconnection: close\r\n\r\n",
            object.len(),
            http_date(seconds),
        );
        let _ = stream.write_all(head.as_bytes());
        if has_body {
            let _ = stream.write_all(&object[..sent.min(object.len())]);
        }
    }
}

/// Formats a Unix time as an HTTP date (RFC 9110, section 5.6.7).
fn http_date(seconds: u64) -> String {
    let at = sizegate_protocol::text::rfc3339(UNIX_EPOCH + Duration::from_secs(seconds));
    let months = [
        "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    ];
    let days = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
    let month = months[at[5..7].parse::<usize>().unwrap() - 1];
    let day = days[(seconds / 86_400 % 7) as usize];
    format!(
        "{day}, {} {month} {} {} GMT",
        &at[8..10],
        &at[..4],
        &at[11..19]
    )
}
