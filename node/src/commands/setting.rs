//! The steps that the commands of all settings in files share.

use std::path::Path;

use anyhow::Context;
use spandrel_model::settings::FileSetting;

use super::{answer, connect};
use crate::cli::ClientArgs;
use crate::text_file;

/// Prints the file that is in force.
pub(super) async fn show<S: FileSetting>(args: &ClientArgs) -> anyhow::Result<()> {
    let shown = connect(args).await?.setting::<S>().await?;
    let (version, yaml) = (shown.version, shown.yaml.trim_end());
    answer(args, &shown, &format!("# version {version}\n{yaml}\n"))
}

/// Reads and parses a file. Returns its text and the setting.
pub(super) fn read<S: FileSetting>(file: &Path) -> anyhow::Result<(String, S)> {
    let shown = || format!("{} file `{}`", S::KIND.label, file.display());
    let yaml = text_file::read_yaml(file).with_context(shown)?;
    let setting = S::parse(&yaml).with_context(shown)?;
    Ok((yaml, setting))
}
