//! sizegate grants no access that the broker would not grant.
