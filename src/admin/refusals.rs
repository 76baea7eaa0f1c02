//! Describes the refusals for `/api/v1/refusals`.

use serde::Serialize;
use sizegate_advice::explain::client_name;
use sizegate_telemetry::{RefusalEntry, RefusalQuery, Refusals};

/// The response of `/api/v1/refusals`.
#[derive(Debug, Serialize)]
pub(super) struct RefusalsView {
    refusals: Vec<RefusalView>,
    /// The latest refusal of each recent group that has none in `refusals`. Empty if the query has
    /// a filter.
    earlier: Vec<RefusalView>,
}

impl RefusalsView {
    pub(super) fn new(refusals: &Refusals, query: &RefusalQuery) -> Self {
        let views =
            |entries: Vec<RefusalEntry>| Vec::from_iter(entries.into_iter().map(RefusalView::from));
        let has_filter = *query != RefusalQuery::default();
        let earlier = if has_filter {
            Vec::new()
        } else {
            refusals.evicted()
        };
        Self {
            earlier: views(earlier),
            refusals: views(refusals.query(query)),
        }
    }
}

/// One refusal in `/api/v1/refusals`.
#[derive(Debug, Serialize)]
struct RefusalView {
    #[serde(flatten)]
    refusal: RefusalEntry,
    /// The library or program that sent the batch, by the name that `explain` takes; `None` if it
    /// is unknown.
    client: Option<&'static str>,
}

impl From<RefusalEntry> for RefusalView {
    fn from(refusal: RefusalEntry) -> Self {
        let (client_id, software) = refusal.client();
        let client = client_name(client_id, Some(software).filter(|name| !name.is_empty()));
        Self { refusal, client }
    }
}
