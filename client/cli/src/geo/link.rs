//! `meridian geo link`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use meridian_sdk::admin::{AcceptedTokens, LinkBegin, LinkChange, LinkInfo, LinkToken, Links, NewLink};
use meridian_sdk::{Client, Region, ShipFrom};
use serde_json::{Value, json};

use super::region;
use crate::table::render;
use crate::{Console, Failure, GlobalArgs, units};

/// The subcommands of `geo link`.
#[derive(Clone, Debug, Subcommand)]
pub enum LinkCommand {
    /// Add a link to another region
    Add(AddArgs),
    /// List the links of this region
    List,
    /// Pause replication to a region
    Pause {
        /// Name of the remote region
        #[arg(value_parser = region)]
        region: Region,
    },
    /// Resume replication to a region
    Resume {
        /// Name of the remote region
        #[arg(value_parser = region)]
        region: Region,
    },
    /// Change a link's endpoints or bandwidth cap
    Update(UpdateArgs),
    /// Rotate a link's token in three steps, each on both sides before the next: accept the new token
    /// (--accept-token-file), present it (--token-file), stop accepting the old one (--finish)
    RotateToken(RotateArgs),
    /// Remove a link that no namespace uses
    Remove {
        /// Name of the remote region
        #[arg(value_parser = region)]
        region: Region,
    },
}

/// Options of `geo link add`.
#[derive(Clone, Debug, Args)]
pub struct AddArgs {
    /// Name of the remote region
    #[arg(value_parser = region)]
    region: Region,
    /// Address of a geo listener in that region; repeatable
    #[arg(long, value_name = "HOST:PORT", required = true)]
    endpoint: Vec<String>,
    /// File with the token to present; without it, nodes use geo.link_token_files or else their certificate
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with a token to accept; repeatable [default: the token of --token-file]
    #[arg(long, value_name = "FILE")]
    accept_token_file: Vec<PathBuf>,
    /// Bandwidth cap in bytes per second for the whole region, such as 50MiB [default: no cap]
    #[arg(long, value_name = "BYTES/S", value_parser = units::bytes)]
    cap: Option<u64>,
    /// Which existing messages to replicate
    #[arg(long, value_enum, default_value_t = FromArg::Retained)]
    from: FromArg,
    /// Create the link paused
    #[arg(long)]
    paused: bool,
}

/// Where replication over a new link starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FromArg {
    /// All retained messages
    Retained,
    /// Only messages published from now on
    Now,
}

/// Options of `geo link update`.
#[derive(Clone, Debug, Args)]
pub struct UpdateArgs {
    /// Name of the remote region
    #[arg(value_parser = region)]
    region: Region,
    /// Address of a geo listener in that region; repeatable; replaces all current endpoints
    #[arg(long, value_name = "HOST:PORT", required_unless_present = "cap")]
    endpoint: Vec<String>,
    /// Bandwidth cap in bytes per second, or none for no cap
    #[arg(long, value_name = "BYTES/S", value_parser = units::size)]
    cap: Option<units::Bound>,
}

/// Options of `geo link rotate-token`.
#[derive(Clone, Debug, Args)]
pub struct RotateArgs {
    /// Name of the remote region
    #[arg(value_parser = region)]
    region: Region,
    /// File with a new token to accept, in addition to the newest one accepted so far
    #[arg(long, value_name = "FILE", conflicts_with = "finish")]
    #[arg(required_unless_present_any = ["token_file", "clear_token", "finish"])]
    accept_token_file: Option<PathBuf>,
    /// File with the token to present from now on
    #[arg(long, value_name = "FILE", conflicts_with = "finish")]
    token_file: Option<PathBuf>,
    /// Remove the stored token, so that nodes use geo.link_token_files or else their certificate
    #[arg(long, conflicts_with_all = ["token_file", "finish"])]
    clear_token: bool,
    /// Accept only the newest token
    #[arg(long)]
    finish: bool,
}

pub(crate) async fn run(
    command: LinkCommand,
    client: &Client,
    global: &GlobalArgs,
    console: &mut Console,
) -> Result<(), Failure> {
    let admin = client.admin();
    let paused = |paused| LinkChange { paused: Some(paused), ..LinkChange::default() };
    let (human, json) = match command {
        LinkCommand::Add(args) => {
            let region = args.region.clone();
            link_result("added", &region, admin.add_link(new_link(args)?).await?.as_ref())
        }
        LinkCommand::List => listed(&admin.list_links().await?),
        LinkCommand::Pause { region } => {
            link_result("paused", &region, admin.update_link(&region, paused(true)).await?.as_ref())
        }
        LinkCommand::Resume { region } => {
            link_result("resumed", &region, admin.update_link(&region, paused(false)).await?.as_ref())
        }
        LinkCommand::Update(UpdateArgs { region, endpoint, cap }) => {
            let endpoints = Some(endpoint).filter(|endpoints| !endpoints.is_empty());
            let bytes_per_second = cap.map(|cap| cap.0);
            let change = LinkChange { endpoints, bytes_per_second, ..LinkChange::default() };
            link_result("updated", &region, admin.update_link(&region, change).await?.as_ref())
        }
        LinkCommand::RotateToken(args) => {
            let region = args.region.clone();
            link_result("updated", &region, admin.update_link(&region, rotation(&args)?).await?.as_ref())
        }
        LinkCommand::Remove { region } => {
            let control_index = admin.remove_link(&region, None).await?;
            let json = json!({ "region": region.name(), "control_index": control_index });
            (format!("removed the link to {region}"), json)
        }
    };
    Ok(console.result(global.output, &human, &json)?)
}

fn new_link(args: AddArgs) -> Result<NewLink, Failure> {
    let token = args.token_file.as_ref().map(token_of).transpose()?;
    let accepted = args.accept_token_file.iter().map(token_of).collect::<Result<Vec<_>, _>>()?;
    let accepted_tokens = match accepted.is_empty() {
        true => token.clone().into_iter().collect(),
        false => accepted,
    };
    let begin = match args.from {
        FromArg::Retained => LinkBegin::Retained,
        FromArg::Now => LinkBegin::Now,
    };
    let (bytes_per_second, paused) = (args.cap, args.paused);
    let new = NewLink::new(args.region, args.endpoint);
    Ok(NewLink { token, accepted_tokens, bytes_per_second, paused, begin, ..new })
}

fn rotation(args: &RotateArgs) -> Result<LinkChange, Failure> {
    let accepted = args.accept_token_file.as_ref().map(token_of).transpose()?;
    let accepted_tokens = (accepted.is_some() || args.finish).then(|| AcceptedTokens {
        tokens: accepted.into_iter().collect(),
        // With `--finish` no token is added, so only the newest remains.
        keep_newest: true,
    });
    let token = args.token_file.as_ref().map(token_of).transpose()?;
    // An empty token removes the stored one.
    let token = token.or_else(|| args.clear_token.then(|| LinkToken::new("")));
    Ok(LinkChange { token, accepted_tokens, ..LinkChange::default() })
}

/// Reads a token from a file and trims surrounding whitespace.
fn token_of(file: &PathBuf) -> Result<LinkToken, Failure> {
    let path = file.display();
    let read = std::fs::read_to_string(file).map_err(|error| {
        Failure::local(format!("the token file {path} cannot be read: {error}"), "check the path")
    })?;
    match read.trim() {
        "" => {
            let hint = "write the secret that both regions share into it, such as 32 random bytes in hex";
            Err(Failure::local(format!("the token file {path} is empty"), hint))
        }
        token => Ok(LinkToken::new(token)),
    }
}

fn link_result(what: &str, region: &Region, link: Option<&LinkInfo>) -> (String, Value) {
    match link {
        Some(link) => (format!("{what} the link to {region}: {}", describe(link)), to_json(link)),
        None => {
            let json = json!({ "region": region.name(), "removed": true });
            (format!("{what} the link to {region}, but it has since been removed"), json)
        }
    }
}

fn listed(Links { here, links }: &Links) -> (String, Value) {
    let json = json!({
        "region": here.as_ref().map(Region::name),
        "links": links.iter().map(to_json).collect::<Vec<_>>(),
    });
    let Some(here) = here else {
        return ("this cluster has no region name: set `region` under `[geo]` on each node".into(), json);
    };
    let rows: Vec<Vec<String>> = links
        .iter()
        .map(|link| {
            let cap = link
                .bytes_per_second
                .map_or_else(|| "-".into(), |bytes| format!("{}/s", units::human_bytes(bytes)));
            let state = match (link.lost_since, link.paused) {
                (Some(_), _) => "failed over",
                (None, true) => "paused",
                (None, false) => "enabled",
            };
            vec![
                link.region.to_string(),
                state.into(),
                cap,
                tokens_text(link),
                start_text(link),
                link.endpoints.join(","),
            ]
        })
        .collect();
    let table = render(&["REGION", "STATE", "CAP", "TOKENS", "FROM", "ENDPOINTS"], &rows);
    (format!("this region is {here}\n{table}"), json)
}

fn tokens_text(link: &LinkInfo) -> String {
    // Without a stored token, each node presents the one in its `geo.link_token_files`, if it has one.
    let presented = if link.shows_token { "presents a token" } else { "stores no token" };
    format!("{presented}, accepts {}", link.accepted_tokens)
}

fn start_text(link: &LinkInfo) -> String {
    match link.ship_from {
        ShipFrom::Retained => "retained".into(),
        ShipFrom::Time(time) => format!("{}ms", time.0),
    }
}

fn describe(link: &LinkInfo) -> String {
    let state = if link.paused { "paused, " } else { "" };
    let cap = link
        .bytes_per_second
        .map(|bytes| format!("cap {}/s, ", units::human_bytes(bytes)))
        .unwrap_or_default();
    format!(
        "{state}{cap}from {}, {}, endpoints {}",
        start_text(link),
        tokens_text(link),
        link.endpoints.join(",")
    )
}

fn to_json(link: &LinkInfo) -> Value {
    let from = match link.ship_from {
        ShipFrom::Retained => json!("retained"),
        ShipFrom::Time(time) => json!({ "time_ms": time.0 }),
    };
    json!({
        "region": link.region.name(),
        "endpoints": link.endpoints,
        "shows_token": link.shows_token,
        "accepted_tokens": link.accepted_tokens,
        "bytes_per_second": link.bytes_per_second,
        "paused": link.paused,
        "lost_since_ms": link.lost_since.map(|since| since.0),
        "from": from,
        "etag": link.etag,
    })
}
