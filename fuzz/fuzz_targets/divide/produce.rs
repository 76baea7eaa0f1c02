//! Declares the part of the proxy's private state that its `divide.rs` reads.

pub mod state {
    use sizegate_protocol::inspect::ContentLimits;
    use sizegate_protocol::vocabulary::Codec;
    use sizegate_ticket::RewriteError;

    pub struct ToDivert {
        pub topic: Topic,
        pub learned: Learned,
        pub facts: Facts,
        pub max_sendable_bytes: u64,
    }

    pub struct Topic {
        pub policy: Policy,
    }

    pub struct Learned {
        pub own: Option<u64>,
    }

    pub struct Facts {
        pub codec: Option<Codec>,
        pub wire_bytes: u64,
    }

    pub struct Policy {
        pub inside: ContentLimits,
        pub codecs: Option<CodecRule>,
    }

    impl Policy {
        pub fn total_limit_bytes(&self, own: Option<u64>) -> Option<u64> {
            own
        }
    }

    /// A rule that requires compression.
    pub struct CodecRule {
        pub above_bytes: u64,
    }

    impl CodecRule {
        pub fn allows(&self, codec: Option<Codec>) -> bool {
            codec != Some(Codec::None)
        }
    }

    pub enum DivertError {
        RestTooLarge,
    }

    impl From<RewriteError> for DivertError {
        fn from(error: RewriteError) -> Self {
            panic!("an open batch must be rewritable: {error}")
        }
    }
}
