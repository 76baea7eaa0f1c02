//! Clients' addresses and principals.
