//! Parses the URL of a proxy's admin port, as `explain --proxy` and `suggest --from` take it.

use std::cell::Cell;

use url::{ParseError, SyntaxViolation, Url};

/// The reason why a URL cannot be used. No variant quotes the URL, which may hold a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UrlError {
    #[error(
        "the address must not contain a user or password; pass the admin token with --token-file FILE"
    )]
    Credentials,
    #[error("only http:// and https:// URLs are supported")]
    Scheme,
    #[error("{0}")]
    Invalid(ParseError),
}

/// Parses an `http` or `https` URL without credentials.
pub(super) fn parse(text: &str) -> Result<Url, UrlError> {
    // The parser repairs `http:///metrics`, which an unset variable leaves, and the token would go
    // to the host `metrics`.
    let lacks_host = Cell::new(false);
    let note = |violation: SyntaxViolation| {
        lacks_host.set(lacks_host.get() || violation == SyntaxViolation::ExpectedDoubleSlash);
    };
    let options = Url::options().syntax_violation_callback(Some(&note));
    match options.parse(text) {
        Ok(url) if url.authority().contains('@') => Err(UrlError::Credentials),
        // A password with a slash looks like an invalid port.
        Err(_) if text.contains('@') => Err(UrlError::Credentials),
        Err(error) => Err(UrlError::Invalid(error)),
        Ok(url) if !matches!(url.scheme(), "http" | "https") => Err(UrlError::Scheme),
        Ok(_) if lacks_host.get() => Err(UrlError::Invalid(ParseError::EmptyHost)),
        Ok(url) => Ok(url),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_host_is_not_reinterpreted() {
        for (host, error) in [
            ("", UrlError::Invalid(ParseError::EmptyHost)),
            ("\t", UrlError::Invalid(ParseError::EmptyHost)),
            ("a.test@b.test", UrlError::Credentials),
            ("user:pass/word@b.test", UrlError::Credentials),
            ("a.test:port", UrlError::Invalid(ParseError::InvalidPort)),
        ] {
            assert_eq!(parse(&format!("http://{host}/metrics")), Err(error));
        }
        for host in ["a.test\\b", "a.test?b"] {
            let url = parse(&format!("http://{host}/metrics")).unwrap();
            assert_eq!(url.authority(), "a.test");
        }
        let valid = "https://[::1]:9644/metrics?a=b@c";
        assert_eq!(parse(valid).unwrap().as_str(), valid);
    }
}
