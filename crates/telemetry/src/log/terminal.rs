//! Formats an event for a person: the time, level and message, and then the fields on indented
//! lines.
//!
//! Invariant: values are escaped and truncated as in the other formats, and only an event starts in
//! the first column.

use std::fmt::{self, Debug};
use std::time::SystemTime;

use sizegate_protocol::text::rfc3339;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;

use super::line::Escaped;

/// The width of `12:00:00Z WARN  `.
const INDENT: usize = 16;
/// The width that remains on a terminal of 100 columns.
const TEXT_WIDTH: usize = 100 - INDENT;

/// The formatter for a terminal.
pub(super) struct TerminalFormatter;

impl<S, N> FormatEvent<S, N> for TerminalFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut parts = Parts::default();
        event.record(&mut parts);
        for span in ctx
            .event_scope()
            .into_iter()
            .flat_map(|scope| scope.from_root())
        {
            if let Some(fields) = span.extensions().get::<FormattedFields<N>>() {
                parts.fields.push(fields.trim().to_owned());
            }
        }
        let now = rfc3339(SystemTime::now());
        let time_of_day = now.get(11..19).unwrap_or_default();
        let mut lines = wrap(parts.message.split(' '), " ");
        for line in wrap(parts.fields.iter().map(String::as_str), "  ") {
            // A single field can be longer than a line.
            lines.extend(wrap(line.split(' '), " "));
        }
        let text = lines.join(&format!("\n{:INDENT$}", ""));
        writeln!(
            writer,
            "{time_of_day}Z {:<5} {text}",
            event.metadata().level().as_str()
        )
    }
}

/// Joins as many items on each line as fit.
fn wrap<'a>(items: impl Iterator<Item = &'a str>, separator: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for item in items {
        let room = TEXT_WIDTH
            .saturating_sub(separator.len())
            .saturating_sub(item.len());
        match lines.last_mut() {
            Some(line) if line.len() <= room => line.extend([separator, item]),
            _ => lines.push(item.to_owned()),
        }
    }
    lines
}

/// The escaped message and fields of an event.
#[derive(Default)]
struct Parts {
    message: String,
    fields: Vec<String>,
}

impl Visit for Parts {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        // Values are not quoted here, so quotation marks need no escaping.
        let value = Escaped(value).to_string().replace("\\\"", "\"");
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push(format!("{name}={value}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use sizegate_protocol::vocabulary::LogFormat;

    use crate::log::capture::Capture;
    use crate::log::{subscriber, targets};

    #[test]
    fn an_event_is_wrapped_and_untrusted_text_cannot_start_a_line_or_control_the_terminal() {
        let capture = Capture::default();
        let (subscriber, _) = subscriber(
            LogFormat::Text,
            true,
            targets("info").unwrap(),
            capture.clone(),
        );
        let long = "x".repeat(80);
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(
                client_id = "a\nb\u{1b}[2J",
                records = 3,
                "rule \"orders\"\r {long}"
            );
        });
        let expected = [
            r#"Z WARN  rule "orders"\r"#,
            &long,
            "client_id=a\\nb\\u001b[2J  records=3\n",
        ];
        assert_eq!(capture.text()[8..], expected.join("\n                "));
    }
}
