//! `spandrel rules`.

mod paths;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::json;
use spandrel_api::client::{Client, NamesParameters};
use spandrel_model::amount::counted;
use spandrel_model::edits::{BUILT_IN_RULES, IndexRules, RuleEngine, RulesFile, TenantKey};
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::ChangeReason;

use self::paths::Paths;
use super::misspelled::warn_of_services;
use super::scope::Scope;
use super::{answer, connect, recent_spans, setting};
use crate::cli::ClientArgs;
use crate::output::{marked_changes, table, warn};
use crate::user_path::user_path;

/// Keys that are named for each rule.
const SHOWN_KEYS: usize = 3;

/// `spandrel rules`.
#[derive(Debug, Subcommand)]
pub enum RulesCommand {
    /// Print the rules in force, and the built-in rules
    Show(ClientArgs),
    /// Check a rules file, and say what it would change
    Check {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// Try it on this many of the newest spans of a node
        #[arg(long, value_name = "SPANS")]
        recent: Option<usize>,
        /// How to reach the node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Put a rules file in force, for spans that arrive from now on
    Apply {
        /// The file
        #[arg(value_parser = user_path())]
        file: PathBuf,
        /// Let an empty file remove all rules
        #[arg(long)]
        i_accept_loss: bool,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl RulesCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Check {
                recent: Some(_), ..
            } => Scope::AsGiven,
            Self::Check { client, .. } => Scope::Cluster(
                "To try the file on the spans of NAME, add `--recent 10000`",
                client,
            ),
            Self::Show(client) => Scope::Cluster(
                "The rules for one tenant are those with `tenants: [NAME]` and those without `tenants`",
                client,
            ),
            Self::Apply { client, .. } => Scope::Cluster(
                "For one tenant, keep the rules of the others (`spandrel rules show` prints them) and add `tenants: [NAME]` to its own",
                client,
            ),
        }
    }
}

/// Runs one of the rules commands.
///
/// # Errors
/// A message that names the rule at fault.
pub async fn run(command: RulesCommand) -> anyhow::Result<()> {
    match command {
        RulesCommand::Show(client) => show(&client).await,
        RulesCommand::Apply {
            file,
            i_accept_loss,
            client: args,
        } => apply(&file, i_accept_loss, &args).await,
        RulesCommand::Check {
            file,
            recent,
            client: args,
        } => check(&file, recent, &args).await,
    }
}

/// The built-in rules are comments, so that `rules apply` takes the output.
async fn show(args: &ClientArgs) -> anyhow::Result<()> {
    let shown = connect(args).await?.rules().await?;
    let mut text = format!(
        "# version {}\n{}\n# Built-in rules replace these by ***, unless a rule says `keep`, `hash` or `keyed_hash` for the key:\n",
        shown.version,
        shown.yaml.trim_end()
    );
    for rule in BUILT_IN_RULES {
        text += &format!("#   {}: {}\n", rule.as_str(), rule.description());
    }
    let mut json = serde_json::to_value(&shown)?;
    json["builtIn"] = json!(BUILT_IN_RULES.map(ChangeReason::as_str));
    answer(args, &json, &text)
}

async fn apply(file: &Path, accept_loss: bool, args: &ClientArgs) -> anyhow::Result<()> {
    let (yaml, rules) = setting::read::<RulesFile>(file)?;
    let client = connect(args).await?;
    let before = client.rules().await?.yaml;
    warn(&warnings_in_cluster(&client, &rules).await?);
    let applied = client
        .apply_setting_with::<RulesFile>(yaml, accept_loss)
        .await?;
    let changes = marked_changes(&before, &rules.render());
    let text = format!("{changes}in force as version {}\n", applied.version);
    answer(args, &applied, &text)
}

async fn check(file: &Path, recent: Option<usize>, args: &ClientArgs) -> anyhow::Result<()> {
    let (_, rules) = setting::read::<RulesFile>(file)?;
    let client = connect(args).await;
    let compared = async {
        let client = client
            .as_ref()
            .map_err(|error| anyhow::anyhow!("{error}"))?;
        warn(&warnings_in_cluster(client, &rules).await?);
        anyhow::Ok(())
    };
    // A file can be checked where no node runs.
    if let Err(error) = compared.await {
        warn(&rules.warnings());
        eprintln!(
            "the file was not compared with the tenants and the policy of a cluster: {error}"
        );
    }
    // The token of one tenant may not read this setting.
    if let Ok(client) = &client
        && let Ok(indexed) = client.indexed_keys().await
    {
        rules.check_search_keys(&indexed.keys)?;
    }
    let Some(spans) = recent else {
        let text = format!("valid\n{}", rules.render());
        return answer(args, &json!({"valid": true, "yaml": rules.render()}), &text);
    };
    let tenant = args.tenant.as_deref().unwrap_or(TenantId::DEFAULT);
    let (client, tenant) = (client?, tenant.parse()?);
    let trial = Trial::run(&client, &rules, &tenant, spans).await?;
    warn(&trial.left.nearly_matched(&rules, &tenant));
    let own = rules.rules.iter().filter(|rule| rule.is_for(&tenant));
    let mut services = BTreeSet::from_iter(own.flat_map(|rule| rule.services.clone()));
    services.retain(|name| !name.ends_with('*'));
    warn_of_services(&client, &Vec::from_iter(services)).await;
    answer(args, &trial.json(&rules), &trial.render(&rules))
}

/// Compares rules with the tenants, the sampling policy and the search index.
async fn warnings_in_cluster(client: &Client, rules: &RulesFile) -> anyhow::Result<Vec<String>> {
    let tenants = client.tenants().await?;
    let tenants: Vec<TenantId> = tenants
        .iter()
        .filter_map(|name| name.parse().ok())
        .collect();
    let mut warnings = rules.warnings_in_cluster(&tenants, &client.policy().await?.yaml);
    // Listing keys needs a tenant, which a node may require and this command does not have.
    if let Ok(keys) = search_keys(client).await {
        warnings.extend(keys.iter().filter_map(|key| {
            let (number, action) = rules.change_of(key)?;
            Some(format!(
                "the search index reads `{key}`, which rule {number} {}",
                action.verb()
            ))
        }));
    }
    Ok(warnings)
}

/// The keys of the search index, as a token that may read a tenant sees them.
pub(super) async fn search_keys(client: &Client) -> anyhow::Result<Vec<String>> {
    let tags = client.tags(&NamesParameters::default()).await?.tags;
    let indexed = tags.into_iter().filter(|tag| tag.indexed);
    Ok(indexed.map(|tag| tag.key).collect())
}

/// The attributes of recent spans that each rule would change.
#[derive(Default)]
struct Trial {
    spans: usize,
    attributes: u64,
    rules: Vec<Effect>,
    /// The credentials of the built-in rules, most of which are `***` in stored spans.
    built_in: BTreeMap<ChangeReason, Effect>,
    /// The attributes that the rules leave.
    left: Paths,
}

#[derive(Default, Clone)]
struct Effect {
    attributes: u64,
    /// The attributes whose indexing it decides. An `allow` rule may count one both here and above.
    for_index: u64,
    keys: BTreeSet<String>,
}

impl Effect {
    fn matches(&self) -> u64 {
        self.attributes.max(self.for_index)
    }
}

impl Trial {
    async fn run(
        client: &Client,
        rules: &RulesFile,
        tenant: &TenantId,
        spans: usize,
    ) -> anyhow::Result<Self> {
        let engine = RuleEngine::new(rules.clone());
        let index = IndexRules::new(rules, tenant, &search_keys(client).await?);
        let mut trial = Self {
            rules: vec![Effect::default(); rules.rules.len()],
            ..Self::default()
        };
        let read = recent_spans::read(client, spans, |data| {
            trial.add((&engine, &index), tenant, data)
        });
        let read = read.await?;
        trial.spans = read;
        Ok(trial)
    }

    fn add(
        &mut self,
        (engine, index): (&RuleEngine, &IndexRules),
        tenant: &TenantId,
        data: &TracesData,
    ) -> anyhow::Result<()> {
        let request = data.encode_to_vec();
        engine.remove_credentials(&request, tenant, &mut |key, rule| {
            let effect = self.built_in.entry(rule).or_default();
            effect.attributes += 1;
            effect
                .keys
                .insert(String::from_utf8_lossy(key).into_owned());
        });
        // Only the matches count, not the hashes.
        let key = TenantKey::new(&[0; 32], tenant);
        let mut note = |key: &[u8], rules: &[usize]| {
            self.attributes += 1;
            for rule in rules {
                if let Some(effect) = self.rules.get_mut(*rule) {
                    effect.attributes += 1;
                    effect
                        .keys
                        .insert(String::from_utf8_lossy(key).into_owned());
                }
            }
        };
        let Some(edited) = engine.apply(&request, tenant, &key, &mut note)? else {
            return Ok(());
        };
        // The index sees the keys that the other rules leave.
        let stored = TracesData::decode(edited.request.as_slice())?;
        for attribute in recent_spans::attributes(&stored) {
            self.left.add(&attribute.key, attribute.value.as_ref());
            let rule = index.rule_of(attribute.key.as_bytes());
            if let Some(effect) = rule.and_then(|rule| self.rules.get_mut(rule.position)) {
                effect.for_index += 1;
                effect.keys.insert(attribute.key.clone());
            }
        }
        Ok(())
    }

    /// The rules of the file and the built-in rules that match, each with its effect.
    fn effects<'a>(&'a self, rules: &'a RulesFile) -> impl Iterator<Item = (String, &'a Effect)> {
        let rules = rules.rules.iter().map(ToString::to_string);
        let built_in = self.built_in.iter();
        let built_in =
            built_in.map(|(rule, effect)| (format!("built-in {}", rule.as_str()), effect));
        rules.zip(&self.rules).chain(built_in)
    }

    fn render(&self, rules: &RulesFile) -> String {
        let rows = self.effects(rules).map(|(rule, effect)| {
            let mut keys: Vec<&str> = effect.keys.iter().map(String::as_str).collect();
            let more = keys.len().saturating_sub(SHOWN_KEYS);
            keys.truncate(SHOWN_KEYS);
            let keys = match more {
                0 => keys.join(", "),
                _ => format!("{} and {more} more", keys.join(", ")),
            };
            vec![rule, effect.matches().to_string(), keys]
        });
        let rows: Vec<Vec<String>> = rows.collect();
        format!(
            "{}{} of {}\n",
            table(&["RULE", "MATCHES", "KEYS"], &rows),
            counted(self.attributes, "attribute", "attributes"),
            counted(self.spans, "span", "spans")
        )
    }

    fn json(&self, rules: &RulesFile) -> serde_json::Value {
        let effects = self.effects(rules);
        let effects = effects.map(|(rule, effect)| {
            json!({"rule": rule, "matches": effect.matches(), "keys": effect.keys})
        });
        json!({
            "spans": self.spans,
            "attributes": self.attributes,
            "rules": effects.collect::<Vec<_>>(),
        })
    }
}
