//! The experiment `release` of `verify`: returning a stack to CloudFormation must not change its resources.
//!
//! Lambda adds a policy to an ECR repository from which it pulls images, so the app's template lacks that policy. When
//! CloudFormation imports the repository, it runs the update handler, which deletes such a policy. So the experiment
//! sets the policy, releases the stack, and checks that the policy is still there.

use cdkd_client::{Error, Machine, Result};
use cdkd_core::Code;
use cdkd_core::state::Record;
use serde_json::{Value, json};

use super::compare::{self, Models};
use super::workbench::{Workbench, expect};

/// Runs the steps of the experiment. `Experiment::run_steps` has already deployed the stack with cdkd.
pub async fn release_repository(bench: &mut Workbench<'_>) -> Result<()> {
    let client = bench.client;
    let key = bench.key.clone();
    // The release deletes the state record, so this copy names the resources for all later reads.
    let record = client.record(&key).await?;

    set_lambda_pull_policy(bench).await?;

    let before = models(bench, &record).await?;
    let has_policy = before.values().any(|model| model.get("RepositoryPolicyText").is_some());
    expect(
        has_policy,
        "Cloud Control does not return the policy of the sample ECR repository, so the scenario cannot check it",
    )?;

    // These are the steps of `cdkdctl release`: the import, a destroy that retains all resources, and the final update.
    let plans = client.plan_release(&key).await?;
    client.import_stacks(&Vec::from_iter(&plans), |_| {}).await?;
    // The stack now exists in CloudFormation, so the clean-up has to delete it there.
    bench.cloudformation_stacks.push(bench.name());
    let imported = models(bench, &record).await;

    // The clean-up works only after a finished release. So the release is finished first, even if the read above has
    // failed, and the models are compared afterwards.
    bench.run(Machine::Destroy, json!({ "retainAll": true })).await?;
    let other_unfinished_stacks = &[];
    client.finish_release(&key, other_unfinished_stacks).await?;

    let imported = imported?;
    let released = models(bench, &record).await?;
    for (step, after) in [("import", imported), ("release", released)] {
        let differences = compare::differences(&before, &after);
        expect(
            differences.is_empty(),
            &format!(
                "returning the stack to CloudFormation should change nothing, but the {step} has changed resources:\n{}",
                differences.join("\n")
            ),
        )?;
    }
    Ok(())
}

/// Gives the repository the policy that Lambda would add, outside of any deploy.
async fn set_lambda_pull_policy(bench: &Workbench<'_>) -> Result<()> {
    let client = bench.client;
    let repository = bench.live_properties("Images").await?["RepositoryName"].take();
    let policy = json!({ "Version": "2012-10-17", "Statement": [{
        "Sid": "LambdaECRImageRetrievalPolicy", "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" },
        "Action": ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"],
        "Condition": { "StringEquals": { "aws:SourceAccount": client.account } },
    }] });
    let input = json!({ "repositoryName": repository, "policyText": policy.to_string() });
    let action = "AmazonEC2ContainerRegistry_V20150921.SetRepositoryPolicy";
    let response = cdkd_http::json(client.config(), &bench.key.region, "ecr", action, &input).await;
    response.map_err(|failure| Error::with_code(Code::Unexpected, failure.message))?;
    Ok(())
}

/// Reads the live properties of the resources of a record. Tags with a colon in their key are left out, such as
/// `aws:cloudformation:stack-name`. They say who manages a resource, so a release is expected to change them.
async fn models(bench: &Workbench<'_>, record: &Record) -> Result<Models> {
    let mut models = Models::new();
    for (logical_id, state) in record.resource_states() {
        let mut model = compare::read(bench.client, state.type_name(), state.id()).await?.unwrap_or_default();
        if let Some(Value::Array(tags)) = model.get_mut("Tags") {
            tags.retain(|tag| !tag["Key"].as_str().is_some_and(|key| key.contains(':')));
        }
        models.insert((logical_id.to_string(), state.type_name().to_string()), model);
    }
    Ok(models)
}
