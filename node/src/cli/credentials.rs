//! The arguments by which a command trusts a node, and a node the command.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;

use crate::user_path::user_path;

/// The authority of the node's certificate, and the token of the caller.
#[derive(Debug, Clone, Args)]
pub struct CredentialArgs {
    /// PEM file with the authority of the node's certificate, for https:// [default: those of the system]
    #[arg(long, env = "SPANDREL_CA", value_name = "FILE", value_parser = user_path())]
    pub ca: Option<PathBuf>,
    /// A token of `spandrel token create`; better in the environment, since other users see arguments
    #[arg(
        long,
        env = "SPANDREL_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub token: Option<Secret>,
    /// Data directory of a node on this machine, whose owner needs no token [default: that of the node at the address]
    #[arg(long, env = "SPANDREL_DATA_DIR", value_name = "DIRECTORY", value_parser = user_path())]
    pub data_dir: Option<PathBuf>,
}

/// A text that `Debug` hides.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl FromStr for Secret {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.trim().to_owned()))
    }
}
