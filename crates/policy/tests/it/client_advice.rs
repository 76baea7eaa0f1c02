//! Follows sizegate's advice with the real client or tool that it is meant for.

mod commands;
