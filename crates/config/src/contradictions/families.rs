//! Finds families that cannot be: circles, and writers that leave nothing.

use crate::families::{first_declaring, named_topics};
use crate::mistakes::{Report, below};
use crate::scalars::size_text;
use crate::{Config, Decode, Family};

/// Families of which each has the other as a member, as far as names that the configuration itself has tell: whatever
/// topics there are beside them, these would be in a circle.
pub(super) fn circles(config: &Config, report: &mut Report) {
    let names = named_topics(config.families.declared());
    for circle in config.families.among(&names).circles() {
        if report.is_full() {
            return;
        }
        let at = first_declaring(config.families.declared(), &circle);
        let path = format!("families.members[{}]", at.unwrap_or(0));
        let along: Vec<&str> = circle
            .iter()
            .chain(circle.first())
            .map(|topic| &**topic)
            .collect();
        let text = format!(
            "is a circle: of {} each has the next among its retry and dead-letter topics, and would have to take less \
             than it; say which is the main topic",
            along.join(", ")
        );
        report.contradiction(&[&below(&path, "main")], text);
    }
}

/// What writes the members must take something when the headroom is taken off, and is compared with what decoding shows.
pub(super) fn writer(config: &Config, family: &Family, path: &str, report: &mut Report) {
    const HEADROOM: &str = "families.headroom";
    let Some(writer) = family.writer_max_request_size.number() else {
        return;
    };
    let key = below(path, "writer_max_request_size");
    let main = below(path, "main");
    let headroom = config.families.headroom_bytes;
    if writer <= headroom {
        let text = format!(
            "`{}` leaves nothing for `{}` once families.headroom ({}) is taken off: what does the producer take that writes \
             its retries and dead letters? (`none`: it is known to be enough)",
            size_text(writer),
            family.main.text(),
            size_text(headroom)
        );
        report.contradiction(&[&key, HEADROOM, &main], text);
    }
    if config.decode == Decode::Never {
        report.contradiction(
            &[&key, "inspection.decode", &main],
            "needs compressed batches to be decoded, but `inspection.decode` is `never`: write `when_needed`, or `none` \
             here, where the producer of retries and dead letters is known to take enough",
        );
    }
}
