//! The control plane's OAUTHBEARER and MSK IAM logins.
