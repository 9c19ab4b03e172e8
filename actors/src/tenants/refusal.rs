//! Explains and counts the requests that are refused for their token.

use metrics::counter;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::{MalformedToken, Refusal, Right, Role};

const PLACES: &str = "in the header x-spandrel-token, as `Authorization: Bearer` or as the password of basic authentication";

/// The error for a refusal. It never repeats what was sent as the token.
pub(super) fn refuse(refusal: &Refusal, right: Right) -> PortError {
    let (class, code, reason, message) = match refusal {
        Refusal::NoToken => (
            ErrorClass::Unauthenticated,
            "token_required",
            "none",
            needed(right),
        ),
        Refusal::ForeignName => (
            ErrorClass::Forbidden,
            "foreign_name",
            "none",
            format!(
                "without a token, this node answers only under an IP address, `localhost` or a name of its --http-name. {}",
                command(right)
            ),
        ),
        Refusal::Malformed(mistake) => (
            ErrorClass::Unauthenticated,
            "unknown_token",
            "malformed",
            malformed(*mistake),
        ),
        Refusal::UnknownToken => (
            ErrorClass::Unauthenticated,
            "unknown_token",
            "unknown",
            "the token is not known: it may have been revoked, or not copied completely".to_owned(),
        ),
        Refusal::ExpiredToken => (
            ErrorClass::Unauthenticated,
            "expired_token",
            "expired",
            "the token has expired, or the login has ended: log in again, or run `spandrel token create`".to_owned(),
        ),
        Refusal::Role(known) => {
            let (name, role) = (&known.token.name, known.token.role);
            let message = format!(
                "the token `{name}` has the role {role}, which may not {}{}",
                right.activity(),
                match (role, right) {
                    (Role::Read, Right::Observe) =>
                        ": one that reads all tenants may, from `spandrel token create --role read --tenant '*'`",
                    _ => "",
                }
            );
            (ErrorClass::Forbidden, "role", "role", message)
        }
    };
    // A sampler without a token is told to keep all traces.
    if (refusal, right) != (&Refusal::NoToken, Right::Sample) {
        count(reason);
    }
    PortError::new(class, code, message)
}

/// The error for a request that names another tenant than that of its token.
pub(super) fn wrong_tenant(token_name: &str, own: &TenantId, named: &str) -> PortError {
    count("tenant");
    let message = format!("the token `{token_name}` belongs to tenant `{own}`, not `{named}`");
    PortError::new(ErrorClass::Forbidden, "wrong_tenant", message).with_tenant(own)
}

fn count(reason: &'static str) {
    counter!("spandrel_token_refusals_total", "reason" => reason).increment(1);
}

/// The entry script of `docs/deploy` looks for the first words.
fn needed(right: Right) -> String {
    let activity = right.activity();
    format!(
        "a token is needed to {activity}. {} Requests have it {PLACES}. Commands read it from SPANDREL_TOKEN. On the node's machine they need none if they run as the node's user or with sudo, if necessary with `--data-dir DIRECTORY`",
        command(right)
    )
}

fn command(right: Right) -> String {
    let role = match right {
        Right::Ingest => "ingest",
        Right::Sample => "sampling",
        Right::Public | Right::Read => "read",
        Right::Observe => "read --tenant '*'",
        Right::Administer => "admin",
    };
    format!("Make a token on a node's machine with `spandrel token create --role {role}`.")
}

fn malformed(mistake: MalformedToken) -> String {
    let advice = match mistake {
        MalformedToken::Quoted => "it is in quotes. Send it without them".to_owned(),
        MalformedToken::Unexpanded => {
            "it is empty, or a variable that was not expanded. Check that the variable is set where the sender starts".to_owned()
        }
        MalformedToken::Misplaced => {
            format!("it has a wrong scheme or none, or is in another place. Send it {PLACES}")
        }
        MalformedToken::Other => {
            "tokens begin with `spandrel-`. Send all that `spandrel token create` has printed".to_owned()
        }
    };
    format!("the token is not known: {advice}")
}
