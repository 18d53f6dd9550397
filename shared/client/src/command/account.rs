//! Connects a command to its account, and says which one that is.

use cdkd_client::{Client, Error, Result, config_of_profile};
use cdkd_core::Code;

use crate::Output;
use crate::terminal::Terminal;

/// Connects with the profile of the command, or else with the credentials of the environment.
pub async fn connect(output: &Output, terminal: &Terminal) -> Result<Client> {
    let client = match &output.profile {
        Some(name) => Client::of(&Box::pin(config_of_profile(name)).await)
            .await
            .map_err(|error| of_profile(error, name))?,
        None => Box::pin(Client::connect()).await?,
    };
    if !output.quiet {
        let profile = output.profile.as_ref().map(|name| format!(", profile {name}")).unwrap_or_default();
        terminal.announce(&format!("account {}, region {}{profile}", client.account, client.region));
    }
    Ok(client)
}

/// Says that it is the profile which lacks something, because credentials in the environment would not help.
fn of_profile(error: Error, name: &str) -> Error {
    if error.code != Code::NoCredentials.name() {
        return error;
    }
    Error::new(&error.code, format!("the profile `{name}` cannot be used: {}", error.message)).hint(
        "`--profile`, `cdk.json` or `~/.cdk.json` names it. Give it credentials and a region, or sign in with \
         `aws login` or `aws sso login`; `--profile ''` takes the credentials of the environment instead",
    )
}
