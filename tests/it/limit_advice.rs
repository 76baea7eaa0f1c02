//! `suggest` and `probe` give safe advice and leave real topics unchanged.
