//! The settings for the format and level of detail of logs and metrics.

labelled! {
    /// The format of log lines.
    LogFormat {
        /// `key=value` text.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
}

labelled! {
    /// The part of a refused record's key that is reported.
    RecordKey {
        /// Nothing.
        None = "none",
        /// The first 8 bytes of the key's SHA-256.
        Hash = "hash",
        /// The first 8 characters of the key.
        Prefix = "prefix",
        /// The first 256 characters of the key.
        Full = "full",
    }
}

labelled! {
    /// The per-topic histograms that `/metrics` exports.
    Histograms {
        /// No histograms, only counts and maximum sizes.
        None = "none",
        /// A few buckets for wire batch sizes and record sizes; only the count and sum for other
        /// sizes.
        Few = "few",
        /// All histograms, with power-of-two buckets.
        All = "all",
    }
}

labelled! {
    /// The minimum severity of logged events.
    LogLevel {
        /// Problems that need immediate attention.
        Error = "error",
        /// Problems that should be investigated, and refusals.
        Warn = "warn",
        /// Startup, shutdown, reloads and refused connections.
        Info = "info",
        /// Each connection.
        Debug = "debug",
        /// Each request.
        Trace = "trace",
    }
}
