//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::sync::Arc;

use crate::families::Families;
use crate::types::Limits;

#[doc(hidden)]
impl Families {
    #[deprecated(note = "renamed to `cycles`")]
    pub fn circles(&self) -> Vec<Vec<Arc<str>>> {
        self.cycles()
    }
}

#[doc(hidden)]
impl Limits {
    #[deprecated(note = "renamed to `with_base`")]
    pub fn over(&self, base: &Self) -> Self {
        self.with_base(base)
    }
}
