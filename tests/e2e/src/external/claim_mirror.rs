//! Tickets that MirrorMaker 2 has copied.
