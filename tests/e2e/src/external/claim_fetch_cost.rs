//! The cost of fetching from an offloaded topic.
