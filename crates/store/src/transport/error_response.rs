//! Parses the error responses of S3, Azure Blob Storage and Google Cloud Storage.

use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use serde::Deserialize;

/// Error codes appear in logs, so longer ones are ignored.
const MAX_CODE_BYTES: usize = 64;

/// A response whose status is not 2xx.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ErrorResponse {
    /// The HTTP status.
    pub status: u16,
    /// The store's error code. Responses to HEAD and error pages of other servers have none.
    pub code: Option<String>,
}

/// The XML error document of S3, Azure and Google's XML API. AWS STS nests it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct XmlError {
    code: Option<String>,
    error: Option<XmlCode>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct XmlCode {
    code: String,
}

impl ErrorResponse {
    pub(super) fn parse(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let azure = || Some(headers.get("x-ms-error-code")?.to_str().ok()?.to_owned());
        let code = azure()
            .or_else(|| xml_code(body))
            .or_else(|| json_reason(body))
            .filter(|code| (1..=MAX_CODE_BYTES).contains(&code.len()))
            .filter(|code| code.bytes().all(|byte| byte.is_ascii_graphic()));
        Self {
            status: status.as_u16(),
            code,
        }
    }
}

fn xml_code(body: &[u8]) -> Option<String> {
    let document: XmlError = quick_xml::de::from_reader(body).ok()?;
    document.code.or(document.error.map(|nested| nested.code))
}

/// Reads the error document of Google's JSON API.
fn json_reason(body: &[u8]) -> Option<String> {
    let document: serde_json::Value = serde_json::from_slice(body).ok()?;
    let reason = document.pointer("/error/errors/0/reason")?;
    reason.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(body: &str) -> Option<String> {
        ErrorResponse::parse(StatusCode::NOT_FOUND, &HeaderMap::new(), body.as_bytes()).code
    }

    #[test]
    fn the_code_comes_from_each_stores_error_document() {
        for (body, expected) in [
            (
                "<?xml version=\"1.0\"?>\n<Error><Code>NoSuchKey</Code><Key>a</Key></Error>",
                "NoSuchKey",
            ),
            (
                "<ErrorResponse><Error><Code>ExpiredToken</Code></Error></ErrorResponse>",
                "ExpiredToken",
            ),
            (
                r#"{"error": {"errors": [{"reason": "backendError"}], "code": 503}}"#,
                "backendError",
            ),
        ] {
            assert_eq!(code(body).as_deref(), Some(expected));
        }
        let mut headers = HeaderMap::new();
        headers.insert("x-ms-error-code", "BlobNotFound".parse().unwrap());
        let head = ErrorResponse::parse(StatusCode::NOT_FOUND, &headers, b"");
        assert_eq!(head.code.as_deref(), Some("BlobNotFound"));
    }

    #[test]
    fn a_page_that_only_mentions_a_code_has_none() {
        for body in [
            "",
            "404 page not found\n",
            "<html><body><p>The backend said <Code>NoSuchKey</Code></p></body></html>",
            "<Error><Code></Code></Error>",
        ] {
            assert_eq!(code(body), None, "{body}");
        }
    }
}
