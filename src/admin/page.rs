//! Serves the admin page at `/` and its static files. The page loads its data from `/api/v1/…`.
//!
//! Invariants:
//! * Nothing is loaded from another origin.
//! * The browser runs only these files ([`POLICY`]), so a topic, client or configuration name can
//!   never be executed.
//! * The files contain no data from peers.

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use sizegate_advice::explain::client_names;

use super::health::Health;
use crate::version::VERSION;

/// The page's Content Security Policy. It allows only same-origin scripts, styles and images, none
/// of them inline. Trusted Types prevent scripts from turning text into markup.
pub(super) const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
     connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
     require-trusted-types-for 'script'; trusted-types 'none'";

const TEMPLATE: &str = include_str!("page/page.html");

/// Pairs each name with the content of that file in `page/`.
macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("page/", $name)))),+] };
}

/// The static files: name and content.
const FILES: &[(&str, &str)] = files![
    "address.js",
    "answer.js",
    "ask.js",
    "bars.js",
    "chart.js",
    "claims.js",
    "clients.js",
    "consumers.js",
    "copy.js",
    "counterparts.js",
    "dom.js",
    "explain.js",
    "failures.js",
    "families.js",
    "fields.js",
    "harm.js",
    "icon.svg",
    "library.js",
    "lingering.js",
    "main.js",
    "morph.js",
    "page.css",
    "problems.js",
    "question.js",
    "recent.js",
    "refusal.js",
    "refusals.js",
    "replicas.js",
    "sampling.js",
    "senders.js",
    "stale.js",
    "state.js",
    "steady.js",
    "topic.js",
    "topics.js",
    "words.js",
];

/// The endpoints that the page lists: path and description.
const PATHS: [(&str, &str); 14] = [
    ("/metrics", "Prometheus metrics"),
    ("/livez", "Liveness check"),
    (
        "/readyz",
        "Readiness check, with the reasons if the proxy is not ready",
    ),
    (
        "/api/v1/status",
        "Status of this process. Add ?peers=1 here, or to an endpoint with counts, to include the other replicas",
    ),
    (
        "/api/v1/topics",
        "Topics with their effective limits, the source of each limit, and the latest and largest sizes. Filter: \
         ?topic=",
    ),
    ("/api/v1/sizes?topic=", "Size distribution of one topic"),
    (
        "/api/v1/refusals",
        "The last 1,000 refusals with their full messages. Filters: ?topic=, ?gate=, ?id=, ?limit=",
    ),
    (
        "/api/v1/refusals/recent",
        "Refusals per minute over the last hour, by topic, gate and client",
    ),
    (
        "/api/v1/families",
        "Main topics, their retry and dead-letter topics, and whether their limits are aligned",
    ),
    (
        "/api/v1/clients",
        "Connected clients by library and version",
    ),
    (
        "/api/v1/lingering",
        "Producers whose large records wait for up to linger.ms although their batch is already full",
    ),
    (
        "/api/v1/fetch",
        "Batches that exceed a consumer's fetch size, and consumers stuck at a large batch",
    ),
    (
        "/api/v1/claims",
        "Offloaded values by topic, and the health of the object store",
    ),
    (
        "/api/v1/config",
        "The effective configuration, with secrets redacted",
    ),
];

/// Renders the HTML. Without JavaScript, it still shows this replica's health and the list of endpoints.
pub(super) fn index(health: Health, reasons: &[&str]) -> String {
    let paths: String = PATHS
        .iter()
        .map(|(path, description)| {
            format!("      <dt><a href=\"{path}\">{path}</a></dt>\n      <dd>{description}</dd>\n")
        })
        .collect();
    // Substitute the escaped text last, so that placeholders inside it are not expanded.
    TEMPLATE
        .replace("{{version}}", VERSION)
        .replace("{{paths}}", &paths)
        .replace("{{clients}}", &client_names().join(" "))
        .replace("{{health}}", &health_html(health, reasons))
}

fn health_html(health: Health, reasons: &[&str]) -> String {
    let words = match health {
        Health::Ready => return "<p>Ready: clients are served.</p>".into(),
        Health::Degraded => "Degraded",
        Health::NotReady => "Not ready",
        Health::Unknown => "Status unknown",
    };
    let items = reasons.iter().map(|it| format!("<li>{}</li>", escaped(it)));
    format!("<p>{words}:</p><ul>{}</ul>", items.collect::<String>())
}

/// Serves a static file.
pub(super) async fn file(Path(name): Path<String>) -> Response {
    let media_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    match FILES.iter().find(|(known, _)| *known == name) {
        Some((_, content)) => ([(header::CONTENT_TYPE, media_type)], *content).into_response(),
        None => (StatusCode::NOT_FOUND, "file not found\n").into_response(),
    }
}

/// Escapes text for use in HTML elements and quoted attributes.
fn escaped(text: &str) -> String {
    let mut html = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&quot;"),
            '\'' => html.push_str("&#39;"),
            c => html.push(c),
        }
    }
    html
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_reasons_are_html_escaped() {
        let page = index(Health::NotReady, &["<script>alert('x')</script>\"&amp;"]);
        assert!(
            page.contains(
                "<li>&lt;script&gt;alert(&#39;x&#39;)&lt;/script&gt;&quot;&amp;amp;</li>"
            ),
            "{page}"
        );
        assert_eq!(
            page.matches("<script").count(),
            1,
            "only the page's own script should be present"
        );
    }

    #[test]
    fn the_page_shows_the_readiness_state() {
        assert!(index(Health::Ready, &[]).contains("Ready: clients are served."));
        let page = index(Health::NotReady, &["no broker was reached"]);
        assert!(page.contains("Not ready:") && page.contains("<li>no broker was reached</li>"));
    }

    #[test]
    fn every_template_placeholder_is_replaced() {
        assert!(!index(Health::Ready, &[]).contains("{{"));
    }

    #[test]
    fn static_files_contain_no_html_injection_sinks_or_external_urls() {
        for (name, content) in FILES {
            for word in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
                "new Function",
                "srcdoc",
                "javascript:",
            ] {
                assert!(!content.contains(word), "{name}: {word}");
            }
            let addresses = content
                .replace("http://www.w3.org/2000/svg", "")
                .replace("https?:", "");
            assert!(!addresses.contains("://"), "{name}");
        }
    }

    #[test]
    fn every_file_that_is_imported_is_served() {
        for (name, content) in FILES {
            for import in content.split(" from \"./").skip(1) {
                let import = import.split('"').next().unwrap_or_default();
                assert!(
                    FILES.iter().any(|(known, ..)| *known == import),
                    "{name} imports {import}"
                );
            }
        }
    }
}
