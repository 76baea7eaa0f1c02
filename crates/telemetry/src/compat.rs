//! The names that methods had in earlier releases. See `src/compat.rs` in the root package.

use std::sync::Weak;

use crate::claims::RecordPosition;
use crate::log::{RedeemLog, RefusalLog};
use crate::{ClaimCounts, ClaimMetrics, LiveState, Metrics, RefusalRecord};

#[doc(hidden)]
impl Metrics {
    #[deprecated(note = "renamed to `set_live_state`")]
    pub fn ask(&self, live_state: Weak<dyn LiveState>) {
        self.set_live_state(live_state)
    }
}

#[doc(hidden)]
impl ClaimMetrics {
    #[deprecated(note = "renamed to `release_hold`")]
    pub fn let_go(&self, position: &RecordPosition) -> bool {
        self.release_hold(position)
    }
}

#[doc(hidden)]
impl ClaimCounts {
    #[deprecated(note = "renamed to `count_fallback`")]
    pub fn fell_back(&self, class: &str) {
        self.count_fallback(class)
    }
}

#[doc(hidden)]
impl RedeemLog {
    #[deprecated(note = "renamed to `log_released`")]
    pub fn log_let_go(&self, position: (&str, i32, i64)) {
        self.log_released(position)
    }
}

#[doc(hidden)]
impl RefusalLog {
    #[deprecated(note = "renamed to `log_additional`")]
    pub fn log_beside(&self, refusal: &RefusalRecord) {
        self.log_additional(refusal)
    }
}
