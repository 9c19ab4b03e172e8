//! The bank of bugs: patches that put plausible defects back into the product, each with the checker that must notice
//! it. So the tester is tested: a checker that sees nothing any more is found out.
//!
//! Every build checks that each patch still applies. If its lines have changed, apply it by hand and replace the diff.
//! Patches also lose their checkers when the mixture of faults changes: run `.ci/long bank` then.
//!
//! Some bugs are not in the bank, because a second line of defence hides them from 200 seeds: frames of a node that is
//! not the primary, late attempts, duplicates taken for gaps, notices of another term, responses that do not name a
//! silent holder, and queries that wait for it.

mod patch;

use std::io;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
pub use patch::{Patch, PatchError, PatchLevel};

use crate::replay::{BROKEN, replay};

/// Seeds within which a bug must be detected.
pub const MOST_SEEDS: u64 = 200;
/// The crates with most of the bugs, and the one that runs them: without optimisation they build in a tenth of the
/// time.
const UNOPTIMISED: [&str; 9] = [
    "spandrel-assembler",
    "spandrel-cluster",
    "spandrel-runtime",
    "spandrel-link",
    "spandrel-shards",
    "spandrel-pages",
    "spandrel-query",
    "spandrel-actors",
    "spandrel-simulation",
];
/// Directories that are not copied: build output, the data of a node, and the history.
const NOT_COPIED: [&str; 4] = ["target", "node_modules", "spandrel-data", ".git"];

/// The patches of a folder, by name.
///
/// # Errors
/// When it cannot be read, or one of them is not understood.
pub fn patches(dir: &Path) -> anyhow::Result<Vec<Patch>> {
    let mut patches = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let is_patch = path.extension().is_some_and(|ending| ending == "patch");
        if let (true, Some(name)) = (is_patch, path.file_stem()) {
            let text = std::fs::read_to_string(&path)?;
            let patch = Patch::parse(&name.to_string_lossy(), &text);
            patches.push(patch.map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?);
        }
    }
    patches.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(patches)
}

/// Puts each bug into a copy of the sources, builds it and runs seeds until its checker detects it. True when all were
/// detected. `names` selects bugs; all when empty. After a patch's own seed, seeds are tried from `from` on.
///
/// # Errors
/// When a name is unknown, the sources cannot be copied, or a patch does not apply or build.
pub fn run(root: &Path, names: &[String], from: u64) -> anyhow::Result<bool> {
    let wanted = |patch: &Patch| names.is_empty() || names.contains(&patch.name);
    let patches = patches(&root.join("simulation/bank"))?;
    for name in names {
        let is_known = patches.iter().any(|patch| patch.name == *name);
        anyhow::ensure!(is_known, "there is no simulation/bank/{name}.patch");
    }
    let patches: Vec<Patch> = patches.into_iter().filter(wanted).collect();
    let copy = root.join("target/bank");
    copy_tree(root, &copy)?;
    let mut missed = Vec::new();
    for patch in &patches {
        let files = patch.applied(root);
        let files = files.map_err(|error| anyhow::anyhow!("{}: {error}", patch.name))?;
        for (path, text) in &files {
            std::fs::write(copy.join(path), text)?;
        }
        let detected = build(root, &copy).and_then(|program| detect(patch, &program, from));
        for path in files.keys() {
            std::fs::copy(root.join(path), copy.join(path))?;
        }
        let detected = detected.with_context(|| patch.name.clone())?;
        match judge(patch.seed, detected) {
            Ok(caught) => println!("{}: {caught}", patch.name),
            Err(why) => {
                println!("{}: MISSED by {:?} {why}", patch.name, patch.checkers);
                missed.push(patch.name.clone());
            }
        }
    }
    println!(
        "{} bugs, {} missed: {missed:?}",
        patches.len(),
        missed.len()
    );
    Ok(missed.is_empty())
}

/// A patch's own seed is one that every change runs, so the bug counts as missed if only another seed catches it.
fn judge(own_seed: Option<u64>, detected: Option<(u64, String)>) -> Result<String, String> {
    let (seed, report) = detected.ok_or(format!("up to seed {MOST_SEEDS}"))?;
    match own_seed {
        Some(own) if own != seed => Err(format!("at its seed {own}; replace that by {seed}")),
        _ => Ok(format!("caught at seed {seed}: {report}")),
    }
}

/// Builds the simulation from the copy, and returns its program.
fn build(root: &Path, copy: &Path) -> anyhow::Result<PathBuf> {
    let target = copy.join("target");
    let unoptimised = UNOPTIMISED.map(|name| {
        let package = format!("profile.dev.package.{name}");
        [
            format!("{package}.opt-level=0"),
            format!("{package}.debug=false"),
            format!("{package}.codegen-units=256"),
        ]
    });
    let unoptimised = unoptimised.as_flattened().iter();
    let built = Command::new("cargo")
        .args(["build", "--quiet", "--locked", "--workspace"])
        .args(["--bin", "spandrel-simulation"])
        .args(unoptimised.flat_map(|setting| ["--config", setting]))
        .current_dir(copy)
        .env("CARGO_TARGET_DIR", &target)
        // Dependencies come from the build of the tests. Cargo keeps the workspace's crates apart by their wrapper, so
        // no planted bug gets into another build.
        .env("CARGO_BUILD_BUILD_DIR", root.canonicalize()?.join("target"))
        .env("RUSTC_WORKSPACE_WRAPPER", "env")
        // Each patch changes a few lines of one crate.
        .env("CARGO_INCREMENTAL", "1")
        .status()?;
    anyhow::ensure!(built.success(), "it does not build");
    Ok(target.join("debug/spandrel-simulation"))
}

/// Returns the first seed at which the checker reports the bug, with its report.
fn detect(patch: &Patch, program: &Path, from: u64) -> anyhow::Result<Option<(u64, String)>> {
    let level: &[&str] = match patch.level {
        PatchLevel::Byte => &[],
        PatchLevel::Message => &["--level", "message"],
    };
    let options = patch.options.iter().map(String::as_str);
    let flags: Vec<&str> = level.iter().copied().chain(options).collect();
    let sound = std::env::current_exe()?;
    let catches = |seed: u64| -> io::Result<Option<(u64, String)>> {
        let report = replay(program, seed, flags.iter().copied())?;
        let names = |line: &&str| patch.checkers.iter().any(|name| line.contains(name));
        let Some(line) = report.broken().filter(names) else {
            return Ok(None);
        };
        // A seed that also fails without the bug proves nothing.
        let passes_without = replay(&sound, seed, flags.iter().copied())?.is_well;
        Ok(passes_without.then(|| (seed, line.trim_start_matches(BROKEN).to_owned())))
    };
    if let Some(seed) = patch.seed
        && let Some(caught) = catches(seed)?
    {
        return Ok(Some(caught));
    }
    let at_once = std::thread::available_parallelism().map_or(1, NonZero::get);
    for first in (from..=MOST_SEEDS).step_by(at_once) {
        let last = MOST_SEEDS.min(first + at_once as u64 - 1);
        let caught = std::thread::scope(|scope| {
            // Starts all runs before it waits for the first.
            let runs =
                Vec::from_iter((first..=last).map(|seed| scope.spawn(move || catches(seed))));
            let ended = runs.into_iter().map(|run| run.join());
            let mut ended = ended.map(|caught| caught.unwrap_or_else(|panic| resume_unwind(panic)));
            ended.find_map(Result::transpose)
        });
        if let Some(caught) = caught {
            return Ok(Some(caught?));
        }
        println!("{}: not caught up to seed {last}", patch.name);
    }
    Ok(None)
}

/// Copies files that have changed since the last call; the others keep their timestamps, so that they are not built
/// again.
fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(to)? {
        // A module that has become a folder does not build beside its old file.
        let entry = entry?;
        if entry.file_type()?.is_file() && !from.join(entry.file_name()).exists() {
            std::fs::remove_file(entry.path())?;
        }
    }
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if NOT_COPIED.iter().any(|other| *other == name) {
            continue;
        }
        let target = to.join(&name);
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if std::fs::read(&target).ok() != Some(std::fs::read(entry.path())?) {
            std::fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_that_its_own_seed_does_not_catch_is_missed() {
        let at = |seed| Some((seed, "P1".to_owned()));
        assert_eq!(judge(Some(7), at(7)).unwrap(), "caught at seed 7: P1");
        assert_eq!(judge(None, at(9)).unwrap(), "caught at seed 9: P1");
        assert_eq!(
            judge(Some(7), at(9)).unwrap_err(),
            "at its seed 7; replace that by 9"
        );
        assert!(judge(None, None).is_err());
    }
}
