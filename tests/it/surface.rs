//! The public surface of the last release is still present.
