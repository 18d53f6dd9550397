//! Connects a command to its account, and says which one that is.

use aws_config::Region;
use aws_config::sts::AssumeRoleProvider;
use aws_credential_types::provider::SharedCredentialsProvider;
use cdkd_client::{Client, Error, Result, config_of_profile, sign_in_may_prompt};
use cdkd_core::Code;

use crate::Output;
use crate::terminal::Terminal;

/// Connects with the profile of the command, or else with the credentials of the environment.
pub async fn connect(output: &Output, terminal: &Terminal) -> Result<Client> {
    connect_in(None, output, terminal).await
}

/// Does the same as [`connect`]. cdkd is looked for in `region` if the environment names none.
pub async fn connect_in(region: Option<&str>, output: &Output, terminal: &Terminal) -> Result<Client> {
    let client = sign_in(region, output).await?;
    announce(&client, output, terminal);
    Ok(client)
}

/// Signs in on a thread that has no runtime, while CDK runs. Returns `None` if both might ask a question at the same time.
pub fn sign_in_beside_cdk(region: Option<&str>, output: &Output) -> Option<Result<Client>> {
    if sign_in_may_prompt() {
        return None;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    Some(runtime.block_on(sign_in(region, output)))
}

pub async fn sign_in(region: Option<&str>, output: &Output) -> Result<Client> {
    let mut config = match &output.profile {
        Some(name) => Box::pin(config_of_profile(name)).await,
        None => Box::pin(cdkd_client::config()).await,
    };
    if let Some(region) = region
        && config.region().is_none()
    {
        config = config.into_builder().region(Region::new(region.to_owned())).build();
    }
    if let Some(role) = output.role_arn.as_ref()
        && config.region().is_some()
    {
        let assumed =
            Box::pin(AssumeRoleProvider::builder(role).session_name("cdkdctl").configure(&config).build())
                .await;
        config = config.into_builder().credentials_provider(SharedCredentialsProvider::new(assumed)).build();
    }
    Box::pin(Client::from_config(&config)).await.map_err(|error| match &output.profile {
        Some(name) => of_profile(error, name),
        None => error,
    })
}

pub fn announce(client: &Client, output: &Output, terminal: &Terminal) {
    if !output.quiet {
        let profile = output.profile.as_ref().map(|name| format!(", profile {name}")).unwrap_or_default();
        terminal.announce(&format!("account {}, region {}{profile}", client.account, client.region));
    }
}

/// Says that it is the profile which lacks something, because credentials in the environment would not help.
fn of_profile(error: Error, name: &str) -> Error {
    if !error.is(Code::NoCredentials) {
        return error;
    }
    Error::new(&error.code, format!("the profile `{name}` cannot be used: {}", error.message)).hint(
        "`--profile`, `cdk.json` or `~/.cdk.json` names it. Give it credentials and a region, or sign in with \
         `aws login` or `aws sso login`; `--profile ''` uses the credentials from the environment instead",
    )
}
