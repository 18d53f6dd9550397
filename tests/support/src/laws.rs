//! Laws that hold for every app. They compare [pictures](crate::picture), and do not rely on what a run says of itself.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::failures::{add_failing_end, check_has_failed, refuse_failing_ends};
use crate::picture::{Ignored, Picture, Result, differences};
use crate::settings_secret::{PASSWORD, Settings};
use crate::{LocalAws, REGION};

/// An app that is deployed in an account with the fault proxy and the [secret with settings](crate::settings_secret).
pub struct DeployedApp<'a> {
    pub aws: &'a LocalAws,
    pub stacks: Vec<String>,
    /// The types for which Cloud Control is asked, because a picture may not know their services.
    pub types: BTreeSet<String>,
    /// The resources that do not belong to the app.
    pub ignored: &'a Ignored,
    /// The values of its parameters.
    pub parameters: Vec<String>,
}

impl DeployedApp<'_> {
    /// Checks that the same app changes nothing, whatever upkeep has run in between. `seed` decides which values of the app the secret
    /// has meanwhile.
    pub fn check_stays_unchanged(&self, seed: usize, deploy: impl FnOnce() -> Result<()>) -> Result<()> {
        let picture = self.picture()?;
        let outputs = self.outputs()?;
        let mark = self.aws.fault_proxy().last();

        let mut faults = Vec::new();
        self.draw_settings(seed, &picture, &outputs).apply_during(self.aws.api(), || {
            faults.extend(self.run_upkeep().err());
            faults.extend(differences("after the upkeep, the output", &self.outputs()?, &outputs));
            deploy()
        })??;

        faults.extend(self.aws.mutations(mark).iter().map(|call| format!("cdkd has called {call}")));
        faults.extend(self.picture()?.changes_since(&picture));
        faults.extend(differences("the output", &self.outputs()?, &outputs));
        if faults.is_empty() {
            return Ok(());
        }
        Err(format!("the same app has changed something:\n  {}", faults.join("\n  ")))
    }

    /// Checks that a failed deploy and its retry leave the picture as it is, that the corrected app deploys, and that a rollback
    /// returns to the picture. `deploy` has to apply an edit to the template of each stack.
    pub fn check_failures(&self, deploy: impl Fn(&dyn Fn(&mut Value)) -> Result<()>) -> Result<()> {
        let picture = self.picture()?;
        let outputs = self.outputs()?;
        let check_is_as_before = |moment: &str| {
            let mut faults = self.picture()?.changes_since(&picture);
            faults.extend(differences("the output", &self.outputs()?, &outputs));
            if faults.is_empty() { Ok(()) } else { Err(format!("{moment}: {}", faults.join("; "))) }
        };

        let failing = |template: &mut Value| {
            edit(template);
            add_failing_end(template);
        };
        refuse_failing_ends(self.aws)?;
        for moment in ["after a failed deploy", "after its retry"] {
            check_has_failed(deploy(&failing))?;
            check_is_as_before(moment)?;
        }

        deploy(&edit).map_err(|why| format!("the corrected app: {why}"))?;
        if check_is_as_before("").is_ok() {
            return Err("the corrected app has changed nothing".to_owned());
        }

        // What the edit has added may go. The comparison shows that nothing else does.
        let stacks = self.stacks.iter().map(String::as_str);
        self.cdkdctl(
            &["rollback", "--yes", "--allow-data-loss=**"].into_iter().chain(stacks).collect::<Vec<_>>(),
        )?;
        check_is_as_before("after a rollback")
    }

    fn picture(&self) -> Result<Picture> {
        let mut picture = Picture::take(self.aws.api(), self.ignored)?;
        picture.add_types(self.aws.api(), &self.types)?;
        Ok(picture)
    }

    /// Returns the outputs as users get them, by `Stack.Output`.
    fn outputs(&self) -> Result<Value> {
        let mut all = Map::new();
        for stack in &self.stacks {
            let shown = self.cdkdctl(&["outputs", stack, "--json"])?;
            let outputs: Map<String, Value> =
                serde_json::from_str(&shown).map_err(|error| format!("{error}: {shown}"))?;
            all.extend(outputs.into_iter().map(|(name, value)| (format!("{stack}.{name}"), value)));
        }
        Ok(Value::Object(all))
    }

    fn draw_settings(&self, seed: usize, picture: &Picture, outputs: &Value) -> Settings {
        let draw = |values: Vec<&str>| values.into_iter().cycle().nth(seed).unwrap_or("none").to_owned();
        let names = picture.resources.keys().map(|id| id.name.as_str());
        let outputs = outputs.as_object().into_iter().flat_map(Map::values);

        Settings {
            stack: draw(self.stacks.iter().map(String::as_str).collect()),
            name: draw(names.collect()),
            parameter: draw(self.parameters.iter().map(String::as_str).collect()),
            output: draw(outputs.filter_map(Value::as_str).collect()),
        }
    }

    fn run_upkeep(&self) -> Result<()> {
        let api = self.aws.api();

        // With `--fail`, a password that a deploy has stored is a fault, and so is a false alarm.
        self.cdkdctl(&["scrub", "--fail"])?;
        api.invoke("cdkd-collect-garbage", &json!({ "region": REGION, "olderThan": "1h" }))?;
        api.invoke("cdkd-save-state", &json!({ "action": "sweep" }))?;
        self.cdkdctl(&["drift"])?;
        api.invoke("cdkd-rebuild-index", &json!({ "all": true }))?;
        Ok(())
    }

    fn cdkdctl(&self, arguments: &[&str]) -> Result<String> {
        let output = self.aws.api().cdkdctl()?.args(arguments).output().map_err(|error| error.to_string())?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!("`cdkdctl {}` has failed: {said}", arguments.join(" ")));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Gives a template a new queue, and each of its roles another description.
fn edit(template: &mut Value) {
    let resources = template["Resources"].as_object_mut().into_iter().flat_map(Map::values_mut);
    for role in resources.filter(|resource| resource["Type"] == "AWS::IAM::Role") {
        role["Properties"]["Description"] = json!("second attempt");
    }

    template["Resources"]["SecondAttempt"] = json!({ "Type": "AWS::SQS::Queue" });
}

/// Checks that no version of any object of cdkd has the password of the secret with settings.
pub fn check_password_is_not_stored(aws: &LocalAws) -> Result<()> {
    match aws.objects_with(PASSWORD)?.first() {
        Some(object) => Err(format!("the password is in {object}")),
        None => Ok(()),
    }
}
