//! `spandrel token`.

use clap::Subcommand;
use spandrel_api::dto::{CreateTokenRequest, CreatedToken, JoinTokenResponse, TokenRow};
use spandrel_api::time::{format_instant, format_second, now};
use spandrel_model::ids::UnixNanos;
use spandrel_model::tenancy::Role;

use super::scope::{LISTS_ALL, NO_TENANT, Scope};
use super::{answer, connect, print_json};
use crate::cli::ClientArgs;
use crate::output::{print, table};

/// Time before the end of a token from which the list warns of it.
const WARN_NANOS: u64 = 14 * 86_400 * UnixNanos::PER_SECOND;

/// `spandrel token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token and print it, once; --tenant names its tenant, '*' means all
    #[command(group = clap::ArgGroup::new("purpose").required(true).args(["role", "join"]))]
    Create {
        /// The token's role: ingest may send spans, sampling may ask for probabilities, read may read traces,
        /// admin may do everything
        #[arg(long)]
        role: Option<Role>,
        /// A token that lets nodes join for a day
        #[arg(long)]
        join: bool,
        /// A name for the list [default: role and tenant]
        #[arg(long, conflicts_with = "join")]
        name: Option<String>,
        /// End after this time, such as 90d [default: never]
        #[arg(long, value_name = "PERIOD", conflicts_with = "join")]
        expires: Option<String>,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
    /// List the tokens, also those for joining, with their last use
    List(ClientArgs),
    /// Make a token invalid, on all nodes within a second
    Revoke {
        /// Its id, as `token list` shows it
        id: String,
        /// How to reach a node
        #[command(flatten)]
        client: ClientArgs,
    },
}

impl TokenCommand {
    pub(super) fn scope(&mut self) -> Scope<'_> {
        match self {
            Self::Create { role, client, .. } => match role {
                None => Scope::Cluster(NO_TENANT, client),
                Some(Role::Admin) if client.tenant.as_deref() != Some("*") => Scope::Cluster(
                    "An admin token is for all tenants: leave the tenant out, or use `--role read` or `--role ingest`",
                    client,
                ),
                Some(_) => Scope::AsGiven,
            },
            Self::List(client) => Scope::Cluster(LISTS_ALL, client),
            Self::Revoke { client, .. } => Scope::Cluster(
                "It revokes the token with this id, whatever its tenant: `spandrel token list` shows those of NAME",
                client,
            ),
        }
    }
}

/// Runs one of the token commands.
///
/// # Errors
/// A message with advice.
pub async fn run(command: TokenCommand) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create {
            role: Some(role),
            join: _,
            name,
            expires,
            client,
        } => create(role, name, expires, client).await,
        TokenCommand::Create { client, .. } => create_join(&client).await,
        TokenCommand::List(client) => {
            let tokens = connect(&client).await?.tokens().await?;
            answer(&client, &tokens, &render(&tokens, now()))
        }
        TokenCommand::Revoke { id, client } => {
            connect(&client).await?.revoke_token(&id).await?;
            let text = format!("token {id} is no longer valid\n");
            answer(&client, &serde_json::json!({"id": id}), &text)
        }
    }
}

async fn create(
    role: Role,
    name: Option<String>,
    expires_in: Option<String>,
    mut client: ClientArgs,
) -> anyhow::Result<()> {
    // The tenant of the token, not of the request.
    let tenant = client.tenant.take();
    let request = CreateTokenRequest {
        name: name.unwrap_or_else(|| match &tenant {
            Some(tenant) if tenant != "*" => format!("{role} {tenant}"),
            _ => role.to_string(),
        }),
        role: role.to_string(),
        tenant,
        expires_in,
    };
    let created = connect(&client).await?.create_token(&request).await?;
    if client.json {
        return print_json(&created);
    }
    eprintln!("{}: {}", request.name, advice(role, &created));
    Ok(print(&format!("{}\n", created.token))?)
}

/// The use of a token, for people. Only the token goes to standard output, for scripts.
fn advice(role: Role, created: &CreatedToken) -> String {
    let usage = match role {
        Role::Ingest => "programs send it with OTEL_EXPORTER_OTLP_HEADERS=x-spandrel-token=TOKEN",
        Role::Sampling => "samplers have it in their address: http://NODE:4318/sampling/TOKEN",
        Role::Read => {
            "commands read it from SPANDREL_TOKEN, and Grafana sends it as the password of basic authentication"
        }
        Role::Admin => "commands read it from SPANDREL_TOKEN",
    };
    format!(
        "token {}, shown this once: {usage}. `spandrel token revoke {}` ends it.",
        created.id, created.id
    )
}

async fn create_join(client: &ClientArgs) -> anyhow::Result<()> {
    let token = connect(client).await?.create_join_token().await?;
    if client.json {
        return print_json(&token);
    }
    eprintln!("{}", join_advice(&token));
    Ok(print(&format!("{}\n", token.token))?)
}

fn join_advice(token: &JoinTokenResponse) -> String {
    format!(
        "any number of nodes can join with it until {}: `SPANDREL_JOIN_TOKEN=... spandrel node join ADDRESS`. It is shown this once; `spandrel token list` has its id for `spandrel token revoke`.",
        format_instant(token.expires.0)
    )
}

fn render(tokens: &[TokenRow], now: UnixNanos) -> String {
    if tokens.is_empty() {
        return "no tokens: create one with `spandrel token create --role ingest`\n".to_owned();
    }
    let rows = tokens.iter().map(|token| {
        let expires = token.expires.map(|expires| match expires.0 {
            expires if expires <= now => format!("expired {}", format_second(expires)),
            expires if expires <= now.plus(WARN_NANOS) => {
                format!("SOON: {}", format_second(expires))
            }
            expires => format_second(expires),
        });
        let last_used = match token.last_used {
            Some(at) => format_second(at.0),
            None if token.role == "join" => "see `spandrel audit`".to_owned(),
            None => "not since the nodes started".to_owned(),
        };
        vec![
            token.id.clone(),
            token.name.clone(),
            token.role.clone(),
            token.tenant.clone(),
            expires.unwrap_or_else(|| "never".to_owned()),
            last_used,
        ]
    });
    let head = ["id", "name", "role", "tenant", "expires", "last used"];
    table(&head, &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use spandrel_api::time::Instant;

    use super::*;

    #[test]
    fn advice_does_not_contain_the_token() {
        let token = JoinTokenResponse {
            token: "spandrel-join-secret".to_owned(),
            expires: Instant(UnixNanos(0)),
        };
        let created = CreatedToken {
            id: "1f".to_owned(),
            token: "spandrel-read-secret".to_owned(),
        };
        for shown in [join_advice(&token), advice(Role::Read, &created)] {
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn the_list_warns_of_tokens_that_end_soon() {
        let token = |days: u64| TokenRow {
            id: "1f".to_owned(),
            name: "collectors".to_owned(),
            role: "ingest".to_owned(),
            tenant: "shop".to_owned(),
            created: Instant(UnixNanos(0)),
            expires: Some(Instant(UnixNanos(days * 86_400 * UnixNanos::PER_SECOND))),
            last_used: None,
        };
        let now = UnixNanos(86_400 * UnixNanos::PER_SECOND);
        let shown = |days| render(&[token(days)], now);
        assert!(shown(15).contains("SOON") && !shown(16).contains("SOON"));
        assert!(shown(1).contains("expired"));
    }
}
