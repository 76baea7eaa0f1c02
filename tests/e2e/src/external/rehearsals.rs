//! Follows each guide against a real broker while ordinary applications run, and checks that no step harms them.
//!
//! [`stage`] has the applications and the verdict. A guide's commands, configuration and client settings are read from its page.

mod backlog;
mod diverting;
mod offloading;
mod removal;
mod rollout;
mod stage;
