//! Describes the APIs and versions that a broker offers and sizegate does not support, for
//! `check --cluster`.

use kafka_protocol::messages::ApiKey;
use sizegate_net::deadline_in;
use sizegate_protocol::wire::api;

use crate::client::call_error::CallError;
use crate::client::responses::Versions;
use crate::handle::Cluster;
use crate::timeouts::OPEN_TIMEOUT;

impl Cluster {
    /// Returns advice if a broker is newer than sizegate. Works without [`Cluster::run`].
    ///
    /// # Errors
    /// No broker responded.
    pub async fn version_advice(&self) -> Result<Vec<String>, CallError> {
        let control_plane = &self.0.control_plane;
        let link = control_plane.open_any(deadline_in(OPEN_TIMEOUT)).await?;
        Ok(advice(link.versions()))
    }
}

fn advice(offered: &Versions) -> Vec<String> {
    let mut offered = Vec::from_iter(offered.iter().map(|(key, (_, max))| (*key, *max)));
    offered.sort_unstable();
    let mut unknown = Vec::new();
    let mut capped = Vec::new();
    for (key, version) in offered {
        if api::is_newer_key(key) {
            unknown.push(key.to_string());
        } else if let Some(cap) = api::highest_version(key).filter(|cap| *cap < version) {
            let name = ApiKey::try_from(key);
            let name = name.map_or_else(|()| format!("API {key}"), |name| format!("{name:?}"));
            capped.push(format!("{name} {version} (capped at {cap})"));
        }
    }
    let kinds = [
        (
            unknown,
            "API keys that sizegate does not know and forwards unchecked",
        ),
        (
            capped,
            "versions whose features clients cannot use through sizegate",
        ),
    ];
    let found = kinds.into_iter().filter(|(names, _)| !names.is_empty());
    found
        .map(|(names, what)| {
            format!(
                "a broker offers {what}: {}; upgrade sizegate",
                names.join(", ")
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_apis_and_capped_versions_are_named_but_not_a_vendors_own_apis() {
        let heartbeat = 12;
        let automq = 501;
        let confluent = 10_000;
        let usual = [(0, (3, 13)), (heartbeat, (0, 99)), (94, (0, 9))];
        let vendors = [(automq, (0, 1)), (confluent, (0, 1))];
        let mut offered = Versions::from_iter(usual.into_iter().chain(vendors));
        assert_eq!(advice(&offered), [""; 0]);
        offered.extend([(0, (3, 14)), (36, (0, 3)), (95, (0, 0)), (96, (0, 0))]);
        let [unknown, capped] = advice(&offered).try_into().unwrap();
        assert!(unknown.contains("unchecked: 95, 96;"), "{unknown}");
        let named = ": Produce 14 (capped at 13), SaslAuthenticate 3 (capped at 2);";
        assert!(capped.contains(named), "{capped}");
    }
}
