//! Resolves references in the configuration file: environment variables (`${VAR}`) and secret files
//! (`*_file`).
//!
//! Invariant: a substituted value is not expanded again and never appears in an error.

use std::path::Path;

use crate::files::redact::{is_variable_name, quoted};
use crate::files::secret::{Secret, UNREAD_SECRET};
use crate::mistakes::Report;
use crate::sources::layers::Env;

/// Replaces every `${VAR}` and `${VAR:-DEFAULT}`; `$${` stands for `${`.
pub(crate) fn interpolate(raw: &str, env: &Env) -> Result<String, String> {
    replace(raw, env, false, None)
}

/// Replaces variables in a secret. A literal `${…}` may be part of the secret, so the error does
/// not quote it.
pub(crate) fn interpolate_secret(
    raw: &str,
    env: &Env,
    may_be_unset: bool,
) -> Result<String, String> {
    replace(raw, env, true, may_be_unset.then_some(UNREAD_SECRET))
}

fn replace(
    raw: &str,
    env: &Env,
    is_secret: bool,
    if_unset: Option<&str>,
) -> Result<String, String> {
    let mut text = String::new();
    let mut rest = raw;
    while let Some((before, after)) = rest.split_once("${") {
        if let Some(before) = before.strip_suffix('$') {
            text.push_str(before);
            text.push_str("${");
            rest = after;
            continue;
        }
        text.push_str(before);
        let Some((reference, after)) = after.split_once('}') else {
            return Err("opens `${` without a `}`; write `$${` for a literal `${`".to_owned());
        };
        let is_whole = raw.len() == reference.len().saturating_add("${}".len());
        let may_quote = !is_secret || (is_whole && is_variable_name(reference));
        let if_unset = if is_variable_name(reference) {
            if_unset
        } else {
            None
        };
        text.push_str(resolve(reference, env, may_quote).or_else(|error| if_unset.ok_or(error))?);
        rest = after;
    }
    text.push_str(rest);
    Ok(text)
}

/// Resolves the text between `${` and `}`. As in a shell, a default also replaces an empty value.
fn resolve<'a>(reference: &'a str, env: &'a Env, may_quote: bool) -> Result<&'a str, String> {
    if let Some(value) = env.get(reference) {
        return Ok(value);
    }
    match reference.split_once(":-") {
        Some((_, default)) if default.contains("${") => {
            Err("has a variable inside a default, which is not supported".to_owned())
        }
        Some((name, default)) => {
            let value = env.get(name).filter(|value| !value.is_empty());
            Ok(value.map_or(default, String::as_str))
        }
        None if !may_quote => Err(
            "names an environment variable that is not set; write `$${` if the two characters are part of the value"
                .to_owned(),
        ),
        None if reference.contains([':', '-', '=', '?']) => Err(format!(
            "names the environment variable {}, which is not set; a default is written `${{NAME:-DEFAULT}}`",
            quoted(reference)
        )),
        None => Err(format!(
            "names the environment variable {}, which is not set",
            quoted(reference)
        )),
    }
}

/// Reads the secret in the file that `key` names, or reports why it is unusable.
pub(crate) fn read_secret_file(file: &Path, key: &str, report: &mut Report) -> Option<Secret> {
    if report.skips_secrets {
        return Some(Secret::new(UNREAD_SECRET));
    }
    Secret::read_file(file)
        .map_err(|problem| report.add(key, problem))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_expanded_and_a_double_dollar_escapes_them() {
        let env = Env::from([
            ("A".to_owned(), "1".to_owned()),
            ("B".to_owned(), "${A}".to_owned()),
        ]);
        for (raw, expected) in [
            ("plain $ text", Ok("plain $ text")),
            ("${A}", Ok("1")),
            ("<${A}${A}>", Ok("<11>")),
            // A variable's value is not expanded again.
            ("${B}", Ok("${A}")),
            ("$${A}", Ok("${A}")),
            ("$$${A}", Ok("$${A}")),
            (
                "${",
                Err("opens `${` without a `}`; write `$${` for a literal `${`"),
            ),
            (
                "${C}",
                Err("names the environment variable `C`, which is not set"),
            ),
            (
                "${}",
                Err("names the environment variable ``, which is not set"),
            ),
        ] {
            assert_eq!(
                interpolate(raw, &env).as_deref().map_err(String::as_str),
                expected,
                "{raw}"
            );
        }
    }
}
