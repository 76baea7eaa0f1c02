//! The proxy without a control-plane login.
