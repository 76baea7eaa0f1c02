//! The claim check's commands delete nothing without proof, and their advice works.
