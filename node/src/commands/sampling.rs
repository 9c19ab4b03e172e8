//! `spandrel sampling`.

use clap::Subcommand;
use spandrel_api::dto::{AllowSamplersRequest, SamplingResponse, SetSamplingRequest};
use spandrel_model::amount::counted;
use spandrel_model::ids::TenantId;

use super::scope::{LISTS_ALL, Scope};
use super::{answer, connect};
use crate::cli::ClientArgs;
use crate::output::{table, warn};

/// `spandrel sampling`.
#[derive(Debug, Subcommand)]
pub enum SamplingCommand {
    /// Print what the samplers of all tenants should keep, and which need no token
    Show(ClientArgs),
    /// Let samplers keep less. Unlike the policy, a sampler decides before it knows whether a trace fails
    #[command(group = clap::ArgGroup::new("goal").required(true).args(["target", "probability"]))]
    Set {
        /// The service [default: all that are not named]
        #[arg(long)]
        service: Option<String>,
        /// Keep about this many traces a second, in the whole cluster
        #[arg(long, value_name = "TRACES")]
        target: Option<f64>,
        /// Keep this part of the traces, such as 0.1
        #[arg(long)]
        probability: Option<f64>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Let samplers keep all traces
    Unset {
        /// The service [default: all that are not named]
        #[arg(long)]
        service: Option<String>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Answer the samplers of a tenant's services without a token, which Java's sampler cannot send
    Allow {
        /// A service, or '*' for all that are not listed; repeatable
        #[arg(long, required = true)]
        service: Vec<String>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Take services off the list of `sampling allow`
    Disallow {
        /// A service, as `sampling show` lists it; repeatable
        #[arg(long, required = true)]
        service: Vec<String>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl SamplingCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Set { .. } | Self::Unset { .. } | Self::Allow { .. } | Self::Disallow { .. } => {
                Scope::AsGiven
            }
            Self::Show(client) => Scope::Cluster(LISTS_ALL, client),
        }
    }
}

/// Runs one of the sampling commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: SamplingCommand) -> anyhow::Result<()> {
    match command {
        SamplingCommand::Show(client) => show(&client).await,
        SamplingCommand::Set {
            service,
            target,
            probability,
            client,
        } => {
            let request = SetSamplingRequest {
                probability,
                target,
                ..request(service, &client)
            };
            set(&request, &client).await?;
            eprintln!("samplers drop traces before they know whether these fail or are slow");
            Ok(())
        }
        SamplingCommand::Unset { service, client } => {
            set(&request(service, &client), &client).await
        }
        SamplingCommand::Allow { service, client } => {
            for name in service.iter().filter(|name| name.contains(',')) {
                warn(&[format!(
                    "`{name}` counts as one service, because a name may contain commas: repeat --service to list several"
                )]);
            }
            let request = AllowSamplersRequest {
                tenant: tenant(&client),
                allow: service,
                disallow: Vec::new(),
            };
            allow(&request, &client).await
        }
        SamplingCommand::Disallow { service, client } => {
            let request = AllowSamplersRequest {
                tenant: tenant(&client),
                allow: Vec::new(),
                disallow: service,
            };
            allow(&request, &client).await
        }
    }
}

fn tenant(client: &ClientArgs) -> String {
    let tenant = client.tenant.as_deref();
    tenant.unwrap_or(TenantId::DEFAULT).to_owned()
}

fn request(service: Option<String>, client: &ClientArgs) -> SetSamplingRequest {
    SetSamplingRequest {
        tenant: tenant(client),
        service: service.unwrap_or_default(),
        ..SetSamplingRequest::default()
    }
}

async fn allow(request: &AllowSamplersRequest, client: &ClientArgs) -> anyhow::Result<()> {
    connect(client).await?.allow_samplers(request).await?;
    show(client).await
}

async fn set(request: &SetSamplingRequest, client: &ClientArgs) -> anyhow::Result<()> {
    connect(client).await?.set_sampling(request).await?;
    show(client).await
}

async fn show(client: &ClientArgs) -> anyhow::Result<()> {
    let sampling = connect(client).await?.sampling().await?;
    answer(client, &sampling, &render(&sampling))
}

fn render(sampling: &SamplingResponse) -> String {
    let mut text = render_goals(sampling);
    if !sampling.steered.is_empty() {
        let rows = sampling.steered.iter().map(|one| {
            let probability = format!("{:.4}", one.probability);
            vec![one.tenant.clone(), one.service.clone(), probability]
        });
        text += "\nsteered to a target:\n";
        text += &table(
            &["tenant", "service", "probability now"],
            &rows.collect::<Vec<_>>(),
        );
    }
    if !sampling.without_token.is_empty() {
        let rows = sampling.without_token.iter();
        let rows = rows.map(|one| vec![one.tenant.clone(), one.service.clone()]);
        text += "\nanswered without a token:\n";
        text += &table(&["tenant", "service"], &rows.collect::<Vec<_>>());
    }
    text
}

fn render_goals(sampling: &SamplingResponse) -> String {
    if sampling.goals.is_empty() {
        return "samplers keep all traces\n".to_owned();
    }
    let rows = sampling.goals.iter().map(|goal| {
        let service = match goal.service.as_str() {
            "" => "(all others)",
            service => service,
        };
        let keeps = match (goal.probability, goal.target) {
            (Some(probability), _) => format!("{probability} of the traces"),
            (None, Some(target)) => counted(target, "trace a second", "traces a second"),
            (None, None) => "-".to_owned(),
        };
        vec![goal.tenant.clone(), service.to_owned(), keeps]
    });
    table(
        &["tenant", "service", "samplers keep"],
        &rows.collect::<Vec<_>>(),
    )
}

#[cfg(test)]
mod tests {
    use spandrel_api::dto::{AllowedSampler, SamplingRow, SteeredService};

    use super::*;

    #[test]
    fn goals_are_listed() {
        let row = |service: &str, probability, target| SamplingRow {
            tenant: "shop".to_owned(),
            service: service.to_owned(),
            probability,
            target,
        };
        let goals = vec![row("", None, Some(50.0)), row("cart", Some(0.1), None)];
        let steered = vec![SteeredService {
            tenant: "shop".to_owned(),
            service: "search".to_owned(),
            probability: 0.05,
        }];
        let without_token = vec![AllowedSampler {
            tenant: "shop".to_owned(),
            service: "cart".to_owned(),
        }];
        let text = render(&SamplingResponse {
            goals,
            steered,
            without_token,
        });
        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        assert_eq!(
            lines,
            [
                "tenant  service       samplers keep",
                "shop    (all others)  50 traces a second",
                "shop    cart          0.1 of the traces",
                "",
                "steered to a target:",
                "tenant  service  probability now",
                "shop    search   0.0500",
                "",
                "answered without a token:",
                "tenant  service",
                "shop    cart",
            ]
        );
    }
}
