//! No key, password or token appears in any output.
