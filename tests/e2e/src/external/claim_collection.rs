//! `claim gc` and `claim erase`.
