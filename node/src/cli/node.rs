//! The arguments of the commands that run nodes and change the members of a cluster.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::ClientArgs;
use crate::config::NodeSettings;
use crate::user_path::user_path;

/// `spandrel node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Start a node; on an empty directory it founds a new cluster
    Start(Box<StartArgs>),
    /// Join a cluster, or come back to it
    Join(Box<JoinArgs>),
    /// Hand over the shards of the node that --addr names, and wait until it may be stopped
    Leave {
        /// Leave even if fewer running nodes than replicas stay
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach the node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Take a node that is gone for good out of the cluster
    Remove {
        /// Its number, as `node status` shows it
        node: u64,
        /// Remove it even if no other node holds some of the data that it holds
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach another node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Recover a cluster that has lost the majority of its voters; on a stopped node
    Recover(RecoverArgs),
    /// Make the lost folder raft/ of a single node again from its copy of the settings; on a stopped node
    RestoreSettings {
        /// The data directory of the node
        #[arg(long, value_name = "DIRECTORY", env = "SPANDREL_DATA_DIR", value_parser = user_path())]
        data_dir: PathBuf,
        /// Use the copy even if it lacks later changes
        #[arg(long)]
        i_accept_loss: bool,
    },
    /// Copy older data that has too few copies at once, and wait until it has enough
    Repair {
        /// Give up the traces of this node's missing or destroyed blocks that no other node has
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach the node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the cluster and the state of a node; fails if no majority of the cluster confirms it
    Status {
        /// Show it again every second
        #[arg(long)]
        watch: bool,
        /// How to reach the node
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// `spandrel node recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The data directory of this surviving node
    #[arg(long, value_name = "DIRECTORY", env = "SPANDREL_DATA_DIR", value_parser = user_path())]
    pub data_dir: PathBuf,
    /// The numbers of the lost nodes, as `node status` has shown them; on the first surviving node
    #[arg(
        long,
        value_name = "ID,ID",
        value_delimiter = ',',
        conflicts_with = "into"
    )]
    pub lost: Vec<u64>,
    /// The recovered cluster, as printed by this command on the first surviving node; on every other one
    #[arg(long, value_name = "CLUSTER")]
    pub into: Option<String>,
    /// With --lost: become the owner of the cold store, after which the old cluster archives nothing; not for a drill
    #[arg(long, requires = "lost")]
    pub take_over: bool,
    /// Recover the cluster; without this flag the command only prints what would be lost
    #[arg(long)]
    pub i_accept_loss: bool,
}

/// `spandrel cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Certificates for the links between nodes
    #[command(subcommand)]
    Ca(AuthorityCommand),
    /// Replace the secret that guards the links between nodes, as after a node was removed; also ends join tokens and logins
    ReplaceSecret(ClientArgs),
}

/// `spandrel cluster ca`.
#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Make the cluster's certificate authority
    Init {
        /// Directory for ca.pem and ca.key
        #[arg(long, value_name = "DIRECTORY", value_parser = user_path())]
        dir: PathBuf,
    },
    /// Issue a certificate for a node
    Issue {
        /// Directory of the authority
        #[arg(long, value_name = "DIRECTORY", value_parser = user_path())]
        dir: PathBuf,
        /// Host that the node advertises, a DNS name or an IP address; repeatable
        #[arg(long, required = true, num_args = 1.., value_name = "NAME")]
        host: Vec<String>,
        /// Directory to write ca.pem, node.pem and node.key to
        #[arg(long, value_name = "DIRECTORY", value_parser = user_path())]
        out: PathBuf,
    },
}

/// The settings of a node and where to read more of them.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// YAML file with settings; flags and environment come first
    #[arg(long, env = "SPANDREL_CONFIG", value_name = "FILE", value_parser = user_path())]
    pub config: Option<PathBuf>,
    /// The settings.
    #[command(flatten)]
    pub settings: NodeSettings,
}

/// `spandrel node start`. The flags for a cold store have no variable and no line in a file, so that no node takes a store
/// over by a setting that it has inherited.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("use_of_store").requires("from_cold"))]
pub struct StartArgs {
    /// Found the cluster from the settings and archives in this cold store; needs --take-over or --read-only
    #[arg(long, value_name = "URL")]
    pub from_cold: Option<String>,
    /// With --from-cold: become the owner of the store, after which its old cluster archives nothing
    #[arg(long, group = "use_of_store")]
    pub take_over: bool,
    /// With --from-cold: never write or delete in the store, for a rehearsal beside its cluster
    #[arg(long, group = "use_of_store")]
    pub read_only: bool,
    /// The settings of the node.
    #[command(flatten)]
    pub node: NodeArgs,
}

/// `spandrel node join`.
#[derive(Args)]
pub struct JoinArgs {
    /// Link addresses of members, as host:port; asked in turn
    #[arg(required = true, value_name = "ADDRESS")]
    pub addresses: Vec<String>,
    /// The token of `spandrel token create --join`: required unless the node has the join secret, or the member runs on this machine as the same user
    #[arg(
        long,
        env = "SPANDREL_JOIN_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub join_token: Option<String>,
    /// The settings of the node.
    #[command(flatten)]
    pub node: NodeArgs,
}

impl std::fmt::Debug for JoinArgs {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinArgs")
            .field("addresses", &self.addresses)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// `spandrel config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print the effective settings of `node start` with the same flags
    Check(Box<NodeArgs>),
}
