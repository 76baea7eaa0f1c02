//! Connects to the clusters in `claim_check.mirrors`, each with the configuration that sizegate has
//! there.
//!
//! Invariant: a mirror is used only after it has reported its declared cluster id.

use std::path::Path;

use sizegate_advice::findings::Comparison;
use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_config::{ClaimCheck, Config, ENV_PREFIX, Mirror, Overrides, OwnAddresses};
use sizegate_net::{Connector, SelfConnectionGuard};
use sizegate_policy::ClaimRules;
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_policy::facts::ClusterFacts;

use super::holders::ClusterView;

/// A topic name that is hidden unless the credentials may describe all topics.
const UNUSED_NAME: &str = "0.sizegate-visibility-check";

/// The reason why a mirror's tickets are unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum MirrorError {
    #[error(
        "its entry in claim_check.mirrors has no config_file. Set it to the path of sizegate's configuration for that \
         cluster"
    )]
    NoConfigFile,
    #[error("its config_file {file} cannot be used: {why}")]
    Config { file: String, why: String },
    #[error(
        "its config_file {file} has no entry with `cluster_id: {issuer}` in claim_check.trusted_origins, so it is \
         unknown which topics hold the tickets. Add that entry, or remove the cluster from claim_check.mirrors"
    )]
    NoTrustedOrigin { file: String, issuer: String },
    #[error("the cluster could not be read: {0}")]
    Unreadable(String),
    #[error(
        "its config_file {file} leads to cluster {found}. Correct cluster.bootstrap_servers in that file, or \
         cluster_id in claim_check.mirrors"
    )]
    OtherCluster { file: String, found: String },
}

/// A connected mirror and its topics.
pub(super) struct OpenMirror {
    pub id: String,
    pub cluster: Cluster,
    pub commands: Commands,
    pub rules: ClaimRules,
    claim: ClaimCheck,
    config: Config,
    facts: ClusterFacts,
}

impl OpenMirror {
    /// Connects to a mirror that is expected to hold tickets of the cluster `issuer`, and lists its
    /// topics.
    pub(super) async fn connect(mirror: &Mirror, issuer: &str) -> Result<Self, MirrorError> {
        let path = mirror.config_file.as_deref();
        let path = path.ok_or(MirrorError::NoConfigFile)?;
        let file = || path.display().to_string();
        let unusable = |why: String| MirrorError::Config { file: file(), why };
        let config = load(path).map_err(unusable)?;
        let rules = ClaimRules::compile(&config).map_err(unusable)?;
        let (Some(claim), Some(rules)) = (config.claim_check.clone(), rules) else {
            return Err(unusable("it has no claim_check section".to_owned()));
        };
        let own = SelfConnectionGuard::new(Some(OwnAddresses::new(&config)));
        let connector = Connector::for_control_plane(&config);
        let connector = connector.map_err(|error| unusable(error.to_string()))?;
        let cluster = Cluster::new(&config, connector.with_own(own));
        let id = cluster.read_cluster_id().await;
        let id = id.map_err(|error| MirrorError::Unreadable(error.to_string()))?;
        let id = id.ok_or_else(|| MirrorError::Unreadable("it reports no id".to_owned()))?;
        if id != mirror.cluster_id {
            return Err(MirrorError::OtherCluster {
                file: file(),
                found: id,
            });
        }
        let mut origins = claim.trusted_origins.iter();
        if id != issuer && !origins.any(|origin| origin.cluster_id() == Some(issuer)) {
            return Err(MirrorError::NoTrustedOrigin {
                file: file(),
                issuer: issuer.to_owned(),
            });
        }
        let commands = Commands::new(&config);
        let unused = [UNUSED_NAME.to_owned()];
        let facts = cluster
            .survey(TopicSelection::All(&unused), &commands)
            .await;
        Ok(Self {
            facts: facts.map_err(|error| MirrorError::Unreadable(error.to_string()))?,
            id,
            cluster,
            commands,
            rules,
            claim,
            config,
        })
    }

    /// Returns all topics except Kafka's internal ones, or an error if some may be hidden.
    pub(super) fn all_topics(&self) -> Result<impl Iterator<Item = &str>, String> {
        if !self.facts.hidden.is_empty() {
            let grant = self
                .commands
                .allow(&["Describe", "Read"], AclResource::Topic("*"));
            return Err(format!(
                "topics that hold tickets may be hidden from these credentials. Grant: {grant}"
            ));
        }
        let topics = self.facts.topics.iter().filter(|topic| !topic.is_internal);
        Ok(topics.map(|topic| &*topic.name))
    }

    /// Applies the mirror's configuration to its topics.
    pub(super) fn comparison(&self) -> Result<Comparison<'_>, String> {
        Comparison::new(&self.config, &self.facts)
    }

    pub(super) fn view<'a>(&'a self, comparison: &'a Comparison<'a>) -> ClusterView<'a> {
        ClusterView {
            id: &self.id,
            cluster: &self.cluster,
            comparison,
            claim: &self.claim,
            rules: &self.rules,
        }
    }
}

/// Loads a mirror's configuration. It may refer to environment variables, but the variables that
/// override keys belong to this cluster: they would replace the mirror's brokers and credentials
/// with ours.
fn load(path: &Path) -> Result<Config, String> {
    let mut env = sizegate_config::process_env();
    env.retain(|name, _| !name.starts_with(ENV_PREFIX));
    let overrides = Overrides::default();
    sizegate_config::load(Some(path), &overrides, &env, sizegate_store::option_name)
        .map_err(|errors| errors.to_string())
}
