//! Says what the run has to do with each of its stacks.

use cdkd_aws::settings;
use cdkd_core::assembly::input::{AssemblySource, DeployInput};
use cdkd_core::assembly::{SelectedStack, Selection};
use cdkd_core::run::Run;
use cdkd_core::run::documents::config::{GivenParameters, StackConfig, Templates, Tenure};
use cdkd_core::state::AppMembership;

use crate::adopt::Adoption;
use crate::former;
use crate::redeploy::Repeated;

/// Returns the tenure that the input gives to a stack. `kept` is the one that it has unless it comes from an app.
fn tenure(input: &DeployInput, stack: &SelectedStack, kept: Option<Tenure>) -> Tenure {
    let is_app = matches!(input.source, AssemblySource::Upload(_));
    let app = input
        .app_name
        .clone()
        .filter(|_| is_app)
        .map(|name| AppMembership { name, stage: stack.stage.clone() });
    Tenure {
        rollback_triggers: input.rollback_triggers.clone(),
        expiry: input.expiry.map(|expiry| (expiry, settings::now())),
        ..kept.unwrap_or(Tenure { app, ..Tenure::default() })
    }
}

/// Returns what the run's document says about each stack, and the templates to write, byte for byte as they are in the assembly.
pub(crate) fn stack_configs(
    (run, allowed_roles): (&Run, &[String]),
    input: &DeployInput,
    (selection, adoption): (&Selection, &Adoption),
    (repeated, followers, former): (&Repeated, &Repeated, &former::FormerStacks),
) -> (Vec<StackConfig>, Vec<(String, Vec<u8>)>) {
    let mut to_write = Vec::new();
    let configs = selection.stacks.iter().map(|stack| {
        let (key, follows) = (stack.key(), followers.contains_key(&stack.key()));
        let (is_former, repeat) =
            (former.keys.contains(&key), repeated.get(&key).or_else(|| followers.get(&key)));
        let given = GivenParameters {
            run: input.parameters.of(stack.names()),
            manifest: stack.parameters.clone(),
            inherited: former.parameters.get(&key).cloned().unwrap_or_default(),
            ignores_previous: !input.options.previous_parameters,
            restored: repeat.and_then(|it| it.parameters.clone()),
        };
        let kept = repeat.map(|it| &it.tenure).or(former.tenures.get(&key)).cloned();
        let mut config = StackConfig {
            stack: stack.name.clone(),
            region: stack.region.clone(),
            parameters: if input.options.publish_only || follows || is_former {
                GivenParameters::default()
            } else {
                given
            },
            tags: stack.tags.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            termination_protection: stack.termination_protection,
            notification_arns: stack.notification_arns.clone(),
            role: stack.role(allowed_roles),
            templates: Templates {
                assets: repeat.map(|it| it.assets.clone()).unwrap_or_default(),
                ..Templates::default()
            },
            adopted: adoption.stacks.get(&key).cloned(),
            existing: input
                .existing
                .of(stack.names())
                .into_iter()
                .filter(|_| !follows && !is_former)
                .collect(),
            repeated_revision: repeat.and_then(|it| it.digest.clone()),
            follows,
            is_former,
            stage: stack.stage.clone(),
            do_not_refactor: stack.do_not_refactor.clone(),
            tenure: if follows || is_former { kept.unwrap_or_default() } else { tenure(input, stack, kept) },
        };
        if !input.options.publish_only {
            let nested = stack.nested.iter().map(|(path, nested)| (path.clone(), nested.template.clone()));
            let templates = std::iter::once((String::new(), stack.template.clone())).chain(nested);
            to_write.extend(config.set_templates(run, templates));
        }
        config
    });
    (configs.collect(), to_write)
}
