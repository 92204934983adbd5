//! `meridian token`.

use std::time::Duration;

use clap::Subcommand;
use meridian_model::access::token_from;
use meridian_model::limits::TOKEN_LIFETIME_MS_MAX;
use meridian_sdk::admin::{CreatedToken, TokenInfo};
use meridian_sdk::{Client, Clock, SystemClock};
use serde_json::{Value, json};

use crate::grant::principal;
use crate::table::render;
use crate::{Console, Failure, GlobalArgs, Output, units};

/// The subcommands of `token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// Create an API token and print its secret, which cannot be shown again
    Create {
        /// TENANT/NAME, or NAME for a principal of the cluster; a principal can have several tokens
        #[arg(value_parser = principal)]
        principal: String,
        /// How long the token is valid, such as 90d [default: it does not expire]
        #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = lifetime)]
        expires: Option<Duration>,
    },
    /// List the tokens that you administer, without their secrets
    List {
        /// List only the tokens of this tenant
        tenant: Option<String>,
    },
    /// Revoke a token. Its open streams end within 5 s
    Revoke {
        /// The id that `token list` shows
        id: String,
    },
    /// Print a random secret for a node's auth.bootstrap_token_file, without contacting a cluster
    Generate,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = units::duration(text)?;
    match (1..=u128::from(TOKEN_LIFETIME_MS_MAX)).contains(&lifetime.as_millis()) {
        true => Ok(lifetime),
        false => Err("must be between 1ms and 10 years; omit it for a token that does not expire".into()),
    }
}

/// Prints a new secret. It needs no cluster.
pub(crate) fn generate(global: &GlobalArgs, console: &mut Console) -> Result<(), Failure> {
    // The thread's generator is cryptographically secure and is seeded by the operating system.
    let secret = token_from(rand::random());
    Ok(console.result(global.output, &secret, &json!({ "secret": secret }))?)
}

pub(crate) async fn run(
    command: TokenCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let (human, json) = match command {
        TokenCommand::Generate => return generate(global, console),
        TokenCommand::Create { principal, expires } => {
            created(admin.create_token(&principal, expires).await?, global, console)
        }
        TokenCommand::List { tenant } => {
            let tokens = admin.tokens(tenant.as_deref()).await?;
            (table(&tokens), json!({ "tokens": tokens.iter().map(to_json).collect::<Vec<_>>() }))
        }
        TokenCommand::Revoke { id } => {
            let control_index = admin.revoke_token(&id).await?;
            (format!("revoked token {id}"), json!({ "id": id, "control_index": control_index }))
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

/// The text is only the secret, so that a script can capture it. The details go to the error stream.
fn created(created: CreatedToken, global: &GlobalArgs, console: &mut Console) -> (String, Value) {
    let token = &created.token;
    if global.output == Output::Human {
        let expiry = match token.expires_at {
            Some(at) => format!("expires at {}", units::human_time(at)),
            None => "does not expire".into(),
        };
        console.error_line(&format!(
            "created token {} for {}; it {expiry}, and its secret cannot be shown again",
            token.id, token.principal
        ));
    }
    let mut json = to_json(token);
    json["secret"] = created.secret.as_str().into();
    json["control_index"] = created.control_index.into();
    (created.secret, json)
}

fn table(tokens: &[TokenInfo]) -> String {
    let now = SystemClock.now();
    let rows = tokens.iter().map(|token| {
        let expires = match token.expires_at {
            Some(at) if at <= now => format!("{} (expired)", units::human_time(at)),
            Some(at) => units::human_time(at),
            None => "never".into(),
        };
        vec![token.id.clone(), token.principal.clone(), units::human_time(token.created_at), expires]
    });
    match tokens.is_empty() {
        true => "no tokens; create one with `meridian token create TENANT/NAME`".into(),
        false => render(&["ID", "PRINCIPAL", "CREATED", "EXPIRES"], &rows.collect::<Vec<_>>()),
    }
}

fn to_json(token: &TokenInfo) -> Value {
    json!({
        "id": token.id,
        "principal": token.principal,
        "created_at_ms": token.created_at.0,
        "expires_at_ms": token.expires_at.map(|at| at.0),
    })
}
