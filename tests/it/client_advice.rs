//! Advice about a client's settings solves the problem when that client follows it.
