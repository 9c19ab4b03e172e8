//! Founds a cluster from the settings in a store: `node start --from-cold`.
//!
//! The store is read once, before anything else, and a file in the data directory keeps its owner and its settings until
//! the archives are adopted. So a start after a crash continues with the same settings, and takes the store only from the
//! owner that the operator meant.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spandrel_model::error::PortError;
use spandrel_model::ids::Bucket;
use spandrel_model::settings::{
    ClusterSetting, ColdOrigin, ColdTier, Difference, Kind, StoredSettings, Update,
};
use spandrel_model::tenancy::Author;
use spandrel_raft::limits::MAX_DOCUMENT_BYTES as COMMAND_TEXT_BYTES;
use spandrel_raft::state::AttributesChange;
use spandrel_raft::state::tenancy::{Action, DocumentChange, DocumentKey};
use spandrel_raft::{ClusterSeed, DirectoryIdentity, survey};
use spandrel_runtime::{Env, Store, StoreAddress, StoreError};
use spandrel_storage::archive::limits::MAX_DOCUMENT_BYTES;
use spandrel_storage::archive::{SavedDocument, SavedSettings, names};

use super::inventory::trusted_hour;
use crate::clock::record_time;
use crate::limits::{LIMITS_PER_COMMAND, PROPOSALS_AT_ONCE};
use crate::membership::{Changes, Member, NodeStart, settings_dir};
use crate::options::{NodeOptions, StartError, start_error};

/// The file in the data directory: a [`Source`] in JSON, a line break, and the object `settings`.
const FILE: &str = "from-cold";

#[derive(Debug, Serialize, Deserialize)]
struct Source {
    url: String,
    is_read_only: bool,
    owner: u64,
}

/// A founding from a store that has not ended.
pub(crate) struct Founding {
    path: PathBuf,
    source: Source,
    settings: SavedSettings,
}

pub(super) fn failed(reason: impl std::fmt::Display) -> StartError {
    start_error("start from the cold store")(&reason)
}

fn flag(is_read_only: bool) -> &'static str {
    if is_read_only {
        "--read-only"
    } else {
        "--take-over"
    }
}

impl Founding {
    /// Begins or continues a founding, and puts the store's settings into the options. `None` for every other start.
    pub(crate) async fn prepare(
        options: &mut NodeOptions,
        env: &Env,
    ) -> Result<Option<Self>, StartError> {
        let (disk, dir) = (Arc::clone(&env.disk), settings_dir(&options.data_dir));
        let identity = env.block(move || DirectoryIdentity::read(disk.as_ref(), &dir));
        let identity = identity.await;
        let identity = identity.map_err(|error| start_error("open the settings")(&error))?;
        let path = options.data_dir.join(FILE);
        let unfinished = Self::read(env, path).await?;
        let founding = match (&options.start, unfinished) {
            (NodeStart::FromCold { url, is_read_only }, Some(unfinished)) if identity.is_some() => {
                let begun = (&unfinished.source.url, unfinished.source.is_read_only);
                check_same(options, Some(begun), (url, *is_read_only))?;
                unfinished
            }
            (NodeStart::FromCold { url, is_read_only }, None) if identity.is_some() => {
                check_used(options, env, (url, *is_read_only)).await?;
                options.start = NodeStart::Found;
                return Ok(None);
            }
            (NodeStart::FromCold { url, is_read_only }, unfinished) => {
                let wanted = (url, *is_read_only);
                match unfinished.filter(|one| (&one.source.url, one.source.is_read_only) == wanted)
                {
                    Some(unfinished) => unfinished,
                    None => Self::begin(env, options, wanted).await?,
                }
            }
            (_, Some(unfinished)) if identity.is_some() => unfinished,
            // It has changed nothing yet, and the operator now wants something else.
            (_, Some(unfinished)) => return unfinished.end(env).await.map(|()| None),
            (_, None) => return Ok(None),
        };
        let settings = &founding.settings;
        options.seed = ClusterSeed {
            cluster_id: options.seed.cluster_id,
            routing_key: settings.routing_key,
            shards: settings.shards,
            replication: settings.replication,
            retention_seconds: settings.retention_seconds,
            policy_yaml: settings.policy_yaml.clone(),
        };
        Ok(Some(founding))
    }

    async fn read(env: &Env, path: PathBuf) -> Result<Option<Self>, StartError> {
        let (disk, file) = (Arc::clone(&env.disk), path.clone());
        let bytes = match env.block(move || disk.read(&file)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| failed(format!("{}: {error}", path.display())))?,
        };
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let source = parts.next().map(serde_json::from_slice);
        match (source, parts.next().map(SavedSettings::decode)) {
            (Some(Ok(source)), Some(Ok(settings))) => Ok(Some(Self {
                path,
                source,
                settings,
            })),
            _ => Err(failed(format!(
                "{} is damaged: start again with an empty data directory",
                path.display()
            ))),
        }
    }

    async fn begin(
        env: &Env,
        options: &NodeOptions,
        (url, is_read_only): (&String, bool),
    ) -> Result<Self, StartError> {
        let store = Store(env.stores.open(StoreAddress::Url(url)).map_err(failed)?);
        let lacks = |name| {
            failed(format!(
                "{url} has no object `{name}`, so it is not the whole store of a cluster: check the URL, and that its directory is mounted"
            ))
        };
        let owner = store.owner().await.map_err(failed)?;
        let owner = owner.ok_or_else(|| lacks(names::OWNER))?;
        let decode = |bytes: &[u8]| Ok((SavedSettings::decode(bytes)?, bytes.to_vec()));
        let read = store.get_decoded(names::SETTINGS, MAX_DOCUMENT_BYTES, decode);
        let (settings, bytes) = match read.await {
            Err(StoreError::NotFound(_)) => return Err(lacks(names::SETTINGS)),
            Err(StoreError::WrongBytes(name)) => {
                return Err(failed(format!(
                    "the object `{name}` of {url} is damaged, and only it tells the shard of each trace: put it back from a copy or an older version of the bucket. If the old cluster or a backup of it can run, that writes the object again"
                )));
            }
            decoded => decoded.map_err(failed)?.map_err(failed)?,
        };
        // A new machine with a wrong year would otherwise delete every archive.
        if let Some(hour) = trusted_hour(&store, options.bucket_nanos)
            .await
            .map_err(failed)?
        {
            let time = hour.end(options.bucket_nanos).min(env.now());
            record_time(env, &options.data_dir, time)
                .await
                .map_err(failed)?;
        }
        let path = options.data_dir.join(FILE);
        let source = Source {
            url: url.clone(),
            is_read_only,
            owner,
        };
        let mut content = serde_json::to_vec(&source).map_err(failed)?;
        content.push(b'\n');
        content.extend_from_slice(&bytes);
        let (disk, file) = (Arc::clone(&env.disk), path.clone());
        let written = env.block(move || disk.write_atomically(&file, &content));
        let written = written.await;
        written.map_err(|error| failed(format!("{}: {error}", path.display())))?;
        Ok(Self {
            path,
            source,
            settings,
        })
    }

    /// Replicates the settings that are not in the seed. The cold tier comes last: nothing expires before all retentions
    /// are known.
    pub(crate) async fn import(&self, member: &Member, env: &Env) -> Result<(), StartError> {
        if ColdOrigin::in_force(&*member.settings.state()).is_some() {
            return Ok(());
        }
        let changes = Changes::new(env, member);
        self.import_all(&changes).await.map_err(failed)
    }

    async fn import_all(&self, changes: &Changes) -> Result<(), PortError> {
        let (settings, state) = (&self.settings, changes.member.settings.state());
        let (author, unrecorded) = (Author::default(), Difference::default());
        let mut actions = Vec::new();
        if state.attributes.rules != settings.legacy_rules {
            actions.push(Action::SetAttributes(AttributesChange {
                expected_version: state.attributes.version,
                rules: settings.legacy_rules.clone(),
                indexed_keys: state.attributes.indexed_keys.clone(),
            }));
        }
        let tenants = settings.tenants.iter().filter(|one| !state.has_tenant(one));
        actions.extend(tenants.cloned().map(Action::CreateTenant));
        let tenancy = Arc::clone(&changes.member.settings.state().tenancy);
        let is_new = |one: &&SavedDocument| tenancy.document(&one.kind, &one.name).is_none();
        actions.extend(document_actions(settings.documents.iter().filter(is_new)));
        // Proposals at the same time share a write of the log.
        for actions in actions.chunks(PROPOSALS_AT_ONCE) {
            let propose = |action: &Action| changes.propose(&author, action.clone(), &unrecorded);
            futures_util::future::try_join_all(actions.iter().map(propose).collect::<Vec<_>>())
                .await?;
        }
        self.import_tier(changes).await
    }

    async fn import_tier(&self, changes: &Changes) -> Result<(), PortError> {
        let (source, state) = (&self.source, changes.member.settings.state());
        let tier = ColdTier {
            url: Some(source.url.clone()),
            is_enabled: self.settings.is_enabled && !source.is_read_only,
            after_seconds: self.settings.after_seconds,
            owner: source.owner,
            moved_before: Bucket(0),
            revision: 0,
        };
        let origin = ColdOrigin {
            url: source.url.clone(),
            is_read_only: source.is_read_only,
            cluster: state.cluster_id,
            at: changes.env.now(),
        };
        let difference = Difference {
            setting: Kind::COLD_ORIGIN.label.to_owned(),
            before: format!("cluster {:016x}", source.owner),
            after: format!("{} {}", source.url, flag(source.is_read_only)),
        };
        let updates = [Update::new(&*state, &tier)?, Update::new(&*state, &origin)?];
        changes
            .store_all(&Author::default(), &updates, &difference)
            .await
    }

    /// Removes the file.
    pub(crate) async fn end(self, env: &Env) -> Result<(), StartError> {
        let (disk, path) = (Arc::clone(&env.disk), self.path.clone());
        let remove = move || -> io::Result<()> {
            disk.remove(&path)?;
            path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
        };
        let removed = env.block(remove).await;
        removed.map_err(|error| failed(format!("{}: {error}", self.path.display())))
    }
}

/// The actions that create documents, each small enough for a command.
fn document_actions<'a>(documents: impl Iterator<Item = &'a SavedDocument>) -> Vec<Action> {
    let (mut actions, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
    for SavedDocument { kind, name, text } in documents {
        let size = kind.len() + name.len() + text.len();
        let is_full = bytes + size > COMMAND_TEXT_BYTES || changes.len() >= LIMITS_PER_COMMAND;
        if is_full && !changes.is_empty() {
            let changes = std::mem::take(&mut changes);
            actions.push(Action::SetDocuments { changes });
            bytes = 0;
        }
        bytes += size;
        changes.push(DocumentChange {
            key: DocumentKey::new(kind, name),
            expected_version: 0,
            text: Some(text.clone()),
        });
    }
    actions.extend((!changes.is_empty()).then_some(Action::SetDocuments { changes }));
    actions
}

/// Accepts a used directory only if the same flags have founded its cluster, so that a service can keep its command line.
async fn check_used(
    options: &NodeOptions,
    env: &Env,
    wanted: (&String, bool),
) -> Result<(), StartError> {
    let (disk, dir) = (Arc::clone(&env.disk), settings_dir(&options.data_dir));
    let known = env.block(move || survey(disk.as_ref(), &dir)).await;
    let known = known.map_err(|error| start_error("open the settings")(&error))?;
    let origin = ColdOrigin::in_force(&known.state);
    let begun = origin.as_ref().map(|one| (&one.url, one.is_read_only));
    check_same(options, begun, wanted)?;
    tracing::info!(
        "the cluster was founded from this store already: the node starts as usual, and takes nothing over"
    );
    Ok(())
}

fn check_same(
    options: &NodeOptions,
    begun: Option<(&String, bool)>,
    wanted: (&String, bool),
) -> Result<(), StartError> {
    let cluster = match begun {
        Some(begun) if begun == wanted => return Ok(()),
        Some((url, is_read_only)) => {
            format!(
                "was founded with `--from-cold {url} {}`",
                flag(is_read_only)
            )
        }
        None => "was not founded from a store".to_owned(),
    };
    Err(failed(format!(
        "{} belongs to a cluster that {cluster}. Nothing was changed: name an empty directory with --data-dir, or leave out --from-cold to start that cluster",
        options.data_dir.display()
    )))
}
