//! Stores YAML anchors and expands aliases.
//!
//! Invariant: all copies together stay within [`MAX_COPIED_VALUES`], so a small file cannot expand
//! without bound.

use std::collections::HashMap;

use ::config::{Value, ValueKind};

/// Ten thousand rules that each share a section of twenty keys need 210,000.
pub(super) const MAX_COPIED_VALUES: usize = 250_000;

/// Text counts as one more value for each this many bytes.
const BYTES_PER_VALUE: usize = 64;

/// The reason why an anchor cannot be stored or an alias cannot be expanded.
pub(super) enum AnchorError {
    /// The copies exceed [`MAX_COPIED_VALUES`].
    TooLarge,
    /// The copy would be nested too deeply.
    TooDeep,
    /// The alias is inside its own anchor.
    Recursive,
}

/// The anchors seen so far, by the parser's id.
#[derive(Default)]
pub(super) struct Anchors {
    values: HashMap<usize, Value>,
    copied_values: usize,
}

impl Anchors {
    /// Stores a complete value under its anchor.
    pub(super) fn define(&mut self, id: usize, value: &Value) -> Result<(), AnchorError> {
        charge(value, usize::MAX, &mut self.copied_values)?;
        self.values.insert(id, value.clone());
        Ok(())
    }

    /// Copies an anchor's value, which may be nested `levels_left` levels deep.
    pub(super) fn expand(&mut self, id: usize, levels_left: usize) -> Result<Value, AnchorError> {
        let value = self.values.get(&id).ok_or(AnchorError::Recursive)?;
        charge(value, levels_left, &mut self.copied_values)?;
        Ok(value.clone())
    }
}

/// Adds the size of `value` to `total`.
fn charge(value: &Value, levels_left: usize, total: &mut usize) -> Result<(), AnchorError> {
    let text_bytes = match &value.kind {
        ValueKind::String(text) => text.len(),
        ValueKind::Table(section) => section.keys().map(String::len).sum(),
        _ => 0,
    };
    *total = total
        .saturating_add(text_bytes / BYTES_PER_VALUE)
        .saturating_add(1);
    if *total > MAX_COPIED_VALUES {
        return Err(AnchorError::TooLarge);
    }
    let charge_child = |child| {
        let levels_left = levels_left.checked_sub(1).ok_or(AnchorError::TooDeep)?;
        charge(child, levels_left, total)
    };
    match &value.kind {
        ValueKind::Array(list) => list.iter().try_for_each(charge_child),
        ValueKind::Table(section) => section.values().try_for_each(charge_child),
        _ => Ok(()),
    }
}
