//! The admin server checks its token and uses bounded memory.
