//! Decides how each fetched record with the ticket header is treated.

use std::sync::Arc;
use std::time::Duration;

use sizegate_config::UnredeemedAction;
use sizegate_store::{Failure, WantedValue};
use sizegate_ticket::{
    FailureClass, Location, Rejection, RejectionCause, Ticket, TicketVerifyError, VerifiedTicket,
};

use super::topic::ClaimTopic;

/// The time for which a loss is cached if the record goes to the fallback topic. It covers the next
/// response, because the one that started the read may just have been sent. After that, or once the
/// fallback write starts, the value is looked up again: another record may have the same ticket,
/// and the object may be restored.
const FALLBACK_LOSS_TTL: Duration = Duration::from_secs(2);
/// The time for which a loss is cached if consumers wait for the value or receive its ticket.
const LOSS_TTL: Duration = Duration::from_mins(1);

/// The treatment of a record that has the ticket header.
pub(crate) enum TicketStatus {
    /// The value is requested from the store.
    Redeemable(WantedValue),
    /// The record is not a ticket and is delivered unchanged.
    NotATicket,
    /// The record has the form of a ticket but can never be redeemed here, and is delivered with
    /// `x-claim-error`.
    Invalid(Failure),
    /// The ticket cannot be verified or located with the current configuration, so the partition
    /// waits.
    Unverifiable(Failure),
}

impl TicketStatus {
    /// Classifies a record of `topic` by the result of its verification.
    pub(crate) fn of(verified: Result<VerifiedTicket, Box<Rejection>>, topic: &ClaimTopic) -> Self {
        match verified {
            Ok(VerifiedTicket { ticket, location }) => {
                Self::Redeemable(wanted(topic, ticket, location, None))
            }
            Err(rejection) => Self::of_rejected(*rejection, topic),
        }
    }

    /// Classifies a record that fails verification. The record can block its partition only if
    /// sizegate may really have written it: it is correctly signed, or it names an existing object
    /// of this topic or of a trusted origin.
    fn of_rejected(rejection: Rejection, topic: &ClaimTopic) -> Self {
        let why = rejection.why;
        let failure = Failure::new(FailureClass::Config, why.label(), &rejection);
        let names_object = matches!(rejection.cause, RejectionCause::Signature(_));
        match (why, rejection.ticket, rejection.cause) {
            (TicketVerifyError::ForeignUri, ..) => Self::Unverifiable(failure),
            (
                TicketVerifyError::UnknownKey | TicketVerifyError::WrongMac,
                Some(ticket),
                RejectionCause::Signature(location),
            ) if topic.expects_tickets => {
                Self::Redeemable(wanted(topic, ticket, location, Some(why)))
            }
            // Such a record is also delivered unchanged when the topic is not inspected.
            _ if !names_object && !topic.expects_tickets => Self::NotATicket,
            (_, Some(_), _) => Self::Invalid(failure),
            (_, None, _) => {
                topic.counts().forged.inc();
                Self::NotATicket
            }
        }
    }
}

fn wanted(
    topic: &ClaimTopic,
    ticket: Ticket,
    location: Location,
    unverified: Option<TicketVerifyError>,
) -> WantedValue {
    let rules = &topic.rules;
    let uses_fallback = [rules.on_missing, rules.on_corrupt] == [UnredeemedAction::Fallback; 2];
    WantedValue {
        ticket: Arc::new(ticket),
        store: location.store,
        place: location.key,
        grace: rules.grace,
        lost_for: if uses_fallback {
            FALLBACK_LOSS_TTL
        } else {
            LOSS_TTL
        },
        counts: Arc::clone(topic.counts()),
        unverified,
    }
}
