//! Erases values as `claim erase` does, and makes the store lose or corrupt objects. No marker is
//! ever damaged.

use std::sync::Arc;

use sizegate_store::Store;
use sizegate_ticket::Namespace;

use crate::simulation::history::claims::{ClaimHistory, DamagedObject, Position};
use crate::simulation::scenario::claims::{Damage, DamageKind};
use crate::simulation::store::{STORE_URI, SimulatedStore};
use crate::simulation::time::{NEVER, sleep};
use crate::simulation::world::World;

/// The delay before the operator looks for a ticket again, or repeats a failed erasure.
const RETRY_MS: u64 = 2000;

pub(in crate::simulation) async fn inflict(
    world: Arc<World>,
    store: SimulatedStore,
    damage: Damage,
) {
    world.clock.sleep_until(damage.at).await;
    while !is_ready(&world.history.lock().claims) {
        sleep(RETRY_MS).await;
    }
    let (index, position, path) = {
        let claims = &mut world.history.lock().claims;
        let (position, path) = claims.tickets.iter().cycle().nth(damage.ticket).unwrap();
        let kind = damage.kind;
        let period = world.now()..=NEVER;
        claims.damages.push(DamagedObject {
            path: path.clone(),
            kind,
            period,
        });
        (claims.damages.len() - 1, position.clone(), path.clone())
    };
    let started_at = world.now();
    world.note(None, format!("{:?} the object of {position}", damage.kind));
    match damage.kind {
        DamageKind::Erase => {
            erase(&path).await;
            world.note(None, format!("the value of {position} is erased"));
        }
        DamageKind::Lose => store.tamper(&path, |_| None).await,
        DamageKind::LoseFor { duration_ms } => {
            store.remove_for(&path, duration_ms).await;
            world.note(None, format!("the object of {position} is restored"));
        }
        DamageKind::Corrupt => {
            let corrupt = |mut content: Vec<u8>| {
                let middle = content.len() / 2;
                content[middle] = content[middle].wrapping_add(1);
                Some(content)
            };
            store.tamper(&path, corrupt).await;
        }
        DamageKind::Truncate => {
            store
                .tamper(&path, |mut content| content.pop().map(|_| content))
                .await
        }
    }
    world.history.lock().claims.damages[index].period = started_at..=world.now();
}

/// Returns whether there are tickets, and their topics have markers. Without a marker, the loss of
/// a topic's last object looks like an unmounted store, for which consumers wait until the operator
/// acts.
fn is_ready(claims: &ClaimHistory) -> bool {
    let has_marker = |position: &Position| {
        let marker = format!("/{}/=topic", position.partition.0);
        claims.calls.keys().any(|path| path.ends_with(&marker))
    };
    !claims.tickets.is_empty() && claims.tickets.keys().all(has_marker)
}

/// Repeats the erasure until it reports success.
async fn erase(path: &str) {
    let store = Store::open(&STORE_URI.parse().unwrap(), &[]).unwrap();
    let (_, key) = path.split_once('/').unwrap();
    let (cluster, _) = key.split_once('/').unwrap();
    let key = Namespace::new(STORE_URI, cluster)
        .own_key(key)
        .unwrap()
        .place;
    while !store
        .erase(&key, None)
        .await
        .is_ok_and(|outcome| !outcome.is_written_again)
    {
        sleep(RETRY_MS).await;
    }
}
