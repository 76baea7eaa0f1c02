//! The example reader, which verifies tickets without sizegate.
