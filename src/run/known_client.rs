//! Finds the library of a client that has connected to this replica.

use std::collections::BTreeSet;

use sizegate_advice::explain::{Question, client_name};
use sizegate_proxy::Shared;

/// Returns the library or program that has connected with the question's client id. Returns `None`
/// if the question already names one, or if several have used that id.
pub(super) fn known_client(shared: &Shared, question: &Question) -> Option<&'static str> {
    if question.client.is_some() || question.producer.software.is_some() {
        return None;
    }
    let id = question.client_id.as_deref()?;
    // Each of these lists is only a sample of the clients.
    let connected = shared.metrics.clients().view().into_iter();
    let connected = connected
        .filter(|it| it.client_ids.iter().any(|known| known == id))
        .map(|it| format!("{}/{}", it.software, it.version));
    let topic = shared.metrics.known_topic(&question.topic);
    let senders = topic.iter().flat_map(|topic| topic.senders());
    let senders = senders
        .filter(|it| it.client_id == id)
        .map(|it| it.software);
    let refused = shared.refusals.recent().into_iter();
    let refused = refused
        .filter(|it| it.client_id == id)
        .map(|it| it.software);
    let softwares = connected.chain(senders).chain(refused);
    let mut names = BTreeSet::from_iter(softwares.filter_map(|it| client_name(id, Some(&it))));
    if names.len() > 1 {
        return None;
    }
    names.pop_first()
}
