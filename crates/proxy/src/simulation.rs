//! Runs the production code on an in-memory network with a paused clock.

pub(crate) mod seam;
