//! Converts Prometheus' text format to OpenMetrics 1.0: counter families lose `_total`, bucket
//! bounds become floats, and the text ends with `# EOF`.
//!
//! Invariants: the values of other labels never change, and no two families share a name.

use std::collections::HashSet;

/// The start of a bucket bound. A label value cannot contain it, because quotes in values are
/// escaped.
const BOUND_LABEL: &str = "le=\"";
const COUNTER_SUFFIX: &str = "_total";

/// Converts a text in Prometheus' format.
pub(super) fn convert(text: &str) -> String {
    let names: HashSet<&str> = text
        .lines()
        .filter_map(|line| parse_comment(line, "# TYPE "))
        .map(|(name, _)| name)
        .collect();
    // If a counter's short name belongs to another family, the counter keeps its full name and gets
    // the type `unknown`.
    let short = |name: &str| {
        let short = name.strip_suffix(COUNTER_SUFFIX)?;
        (!names.contains(short)).then(|| short.to_owned())
    };
    let mut out = String::with_capacity(text.len().saturating_add(text.len() / 16));
    for line in text.lines() {
        if let Some((name, kind)) = parse_comment(line, "# TYPE ") {
            let (name, kind) = match (kind, short(name)) {
                ("counter", Some(short)) => (short, kind),
                ("counter", None) => (name.to_owned(), "unknown"),
                _ => (name.to_owned(), kind),
            };
            out.push_str(&format!("# TYPE {name} {kind}\n"));
        } else if let Some((name, help)) = parse_comment(line, "# HELP ") {
            let name = short(name).unwrap_or_else(|| name.to_owned());
            out.push_str(&format!("# HELP {name} {}\n", help.replace('"', "\\\"")));
        } else {
            push_sample(line, &mut out);
        }
    }
    out.push_str("# EOF\n");
    out
}

fn parse_comment<'a>(line: &'a str, comment: &str) -> Option<(&'a str, &'a str)> {
    line.strip_prefix(comment)?.split_once(' ')
}

/// Appends a sample, rewriting `le="256"` as `le="256.0"`.
fn push_sample(line: &str, out: &mut String) {
    let bound = line.split_once(BOUND_LABEL).and_then(|(before, after)| {
        let (bound, rest) = after.split_once('"')?;
        bound
            .bytes()
            .all(|byte| byte.is_ascii_digit())
            .then_some((before, bound, rest))
    });
    match bound {
        Some((before, bound, rest)) => {
            for part in [before, BOUND_LABEL, bound, ".0\"", rest] {
                out.push_str(part);
            }
        }
        None => out.push_str(line),
    }
    out.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_to_open_metrics_adapts_counters_and_bucket_bounds_and_appends_eof() {
        let text = "# HELP x_total Times \"x\".\n# TYPE x_total counter\nx_total{topic=\"a,le=\\\"5\\\"\"} 3\n\
                    # HELP y Now.\n# TYPE y gauge\ny 1\n# HELP y_total Ever.\n# TYPE y_total counter\ny_total 9\n\
                    # TYPE z histogram\nz_bucket{topic=\"t\",le=\"256\"} 1\nz_bucket{le=\"0.5\"} 1\nz_bucket{le=\"+Inf\"} 2\n";
        let expected = "# HELP x Times \\\"x\\\".\n# TYPE x counter\n\
                        x_total{topic=\"a,le=\\\"5\\\"\"} 3\n# HELP y Now.\n# TYPE y gauge\ny 1\n\
                        # HELP y_total Ever.\n# TYPE y_total unknown\ny_total 9\n# TYPE z \
                        histogram\nz_bucket{topic=\"t\",le=\"256.0\"} 1\nz_bucket{le=\"0.5\"} 1\n\
                        z_bucket{le=\"+Inf\"} 2\n# EOF\n";
        assert_eq!(convert(text), expected);
    }
}
