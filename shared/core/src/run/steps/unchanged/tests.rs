use serde_json::{Value, json};

use super::*;
use crate::address::StackPath;
use crate::input::pending::PendingOutputs;
use crate::name::Account;
use crate::references::imported::Imported;
use crate::references::planned_stacks::{PlannedStacks, PredictedValue};
use crate::run::documents::config::StackConfig;
use crate::run::plan::Certainty;
use crate::run::stack::{BoundStack, DeployedTemplates, FoundRecords, StackInputs};
use crate::stack_plan::view;
use crate::state::stack_id::placeholder_stack_id;
use crate::state::{ProvisionedBy, Record, ResourceState};
use crate::template::{Lookup, LookupResult, Lookups};

/// A stack of a run, with its template and what it is deployed with.
#[derive(Clone)]
struct Stack {
    name: &'static str,
    template: Value,
    is_protected: bool,
    lookups: Lookups,
}

/// Returns a stack with a topic that is named after what it imports, and that exports its ARN and its display name.
fn stack(name: &'static str, imports: Option<&str>) -> Stack {
    let display = imports.map_or_else(|| json!("first"), |export| json!({"Fn::ImportValue": export}));
    let output = |attribute: &str| json!({"Value": {"Fn::GetAtt": ["Topic", attribute]}, "Export": {"Name": format!("{name}-{attribute}")}});
    let template = json!({
        "Resources": {"Topic": {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": display}}},
        "Outputs": {"Arn": output("TopicArn"), "Display": output("DisplayName")},
    });
    Stack { name, template, is_protected: false, lookups: Lookups::default() }
}

impl Stack {
    fn with(mut self, property: &str, value: &str) -> Self {
        self.template["Resources"]["Topic"]["Properties"][property] = json!(value);
        self
    }

    /// Plans the stack after those in the forecast, and adds it there.
    fn plan(&self, record: Option<Record>, planned_stacks: &mut PlannedStacks) -> (UnplannedStack, Planned) {
        let account: Account = "123456789012".parse().unwrap();
        let config = json!({"stack": self.name, "region": "us-east-1", "parameters": {"run": {}, "manifest": {}}, "tags": {},
            "terminationProtection": self.is_protected, "notificationArns": [], "templates": {"digests": {}, "assetCount": 0}});
        let documents = [(StackPath::ROOT, self.template.to_string().into_bytes())].into();
        let inputs = StackInputs::new(StackConfig::deserialize(config).unwrap(), documents).unwrap();
        let key = inputs.key.clone();
        let parameters = inputs.bind(&Record::new(&inputs.key)).unwrap();
        let id = placeholder_stack_id(&account, &key);
        let bound = BoundStack::new(inputs, parameters, self.lookups.clone(), &account, &id).unwrap();
        let found = FoundRecords { root: record, ..FoundRecords::default() };
        let mut stack = UnplannedStack::new(
            bound,
            found,
            DeployedTemplates { unchanged_paths: vec![StackPath::ROOT], ..DeployedTemplates::default() },
            &account,
            "run",
        );
        stack.own_reads = stack.check().unwrap();
        let mut imported = Imported { may_change: planned_stacks.may_change(), ..Imported::default() };
        for name in stack.reads().exports.into_keys() {
            match planned_stacks.export(&key, &name).unwrap() {
                PredictedValue::Value(found) => drop(imported.exports.insert(name, found)),
                PredictedValue::After(producer) => drop(imported.later_exports.insert(name, producer)),
            }
        }
        let planned = stack.plan(&imported).unwrap();
        planned_stacks.add(&key, None, planned.parts[""].listing.export_names());
        planned_stacks.set_planned(&key, &planned.parts[""].listing);
        (stack, planned)
    }

    /// Returns the record after a first deploy.
    fn deploy(&self, planned_stacks: &mut PlannedStacks) -> Record {
        let (stack, planned) = self.plan(None, &mut planned_stacks.clone());
        let arn = format!("arn:aws:sns:us-east-1:123456789012:{}", self.name);
        let mut state = ResourceState::new("AWS::SNS::Topic", &arn);
        let properties = planned.plan.applies[0].desired.clone();
        state.set_attributes(
            json!({"TopicArn": arn, "DisplayName": properties["DisplayName"]}).as_object().unwrap().clone(),
        );
        state.set_properties(properties);
        state.set_provisioned_by(ProvisionedBy::CloudControl);
        let mut records = StackRecords::new(stack.key(), BTreeMap::new());
        records.record.put_resource(&"Topic".into(), state);
        let evaluation = Evaluation::evaluate(
            &planned.plan,
            &stack.stack,
            &stack.tree().unwrap(),
            &records.record,
            &stack.stack.pseudo.stack_id,
        );
        commit(&mut records, &planned.plan, &evaluation.unwrap(), true);
        let record = records.writes(false).remove(0).record.unwrap();
        self.plan(Some(record.clone()), planned_stacks);
        record
    }
}

/// Deploys stacks, and returns the names of those that are unchanged after a change.
fn unchanged(before: &[Stack], change: impl Fn(Stack) -> Stack) -> Vec<&'static str> {
    let mut deployed = PlannedStacks::default();
    let mut planned_stacks = PlannedStacks::default();
    let keys: Vec<RecordKey> =
        before.iter().map(|stack| RecordKey::parse(stack.name, "us-east-1").unwrap()).collect();
    let mut certainty = Certainty::new(&keys);
    let mut is_unchanged = |old: &Stack| {
        let (stack, planned) = change(old.clone()).plan(Some(old.deploy(&mut deployed)), &mut planned_stacks);
        certainty.add(&stack, &planned, idle_commit(&stack, &planned).unwrap().is_some())
    };
    before.iter().filter(|old| is_unchanged(old)).map(|stack| stack.name).collect()
}

fn only(name: &'static str, change: impl Fn(Stack) -> Stack) -> impl Fn(Stack) -> Stack {
    move |stack| if stack.name == name { change(stack) } else { stack }
}

#[test]
fn a_stack_is_unchanged_only_if_no_step_of_the_run_can_change_what_it_imports() {
    let app = [
        stack("A", None),
        stack("OfArn", Some("A-TopicArn")),
        stack("OfDisplay", Some("A-DisplayName")),
        stack("Third", Some("OfDisplay-TopicArn")),
        stack("Apart", None),
    ];
    assert_eq!(unchanged(&app, |same| same), ["A", "OfArn", "OfDisplay", "Third", "Apart"]);
    // An update keeps the ARN and the properties that it does not name. A replacement gives all exports another origin.
    let changed =
        |property: &'static str| unchanged(&app, only("A", move |stack| stack.with(property, "Active")));
    assert_eq!(changed("TracingConfig"), ["OfArn", "OfDisplay", "Third", "Apart"]);
    assert_eq!(changed("DisplayName"), ["OfArn", "Apart"]);
    assert_eq!(changed("TopicName"), ["Apart"]);
    assert_eq!(
        unchanged(&app, only("Third", |stack| stack.with("TopicName", "other"))),
        ["A", "OfArn", "OfDisplay", "Apart"]
    );
}

#[test]
fn e47_a_consumer_is_planned_with_what_follows_a_property() {
    let mut named = stack("Named", None);
    named.template["Resources"]["Topic"]["Properties"]["TopicName"] =
        json!({"Fn::ImportValue": "A-DisplayName"});
    let app = [
        stack("A", None),
        stack("OfArn", Some("A-TopicArn")),
        stack("OfDisplay", Some("A-DisplayName")),
        named,
    ];
    let steps = |property: &'static str| {
        let mut deployed = PlannedStacks::default();
        let mut planned_stacks = PlannedStacks::default();
        app.clone().map(|old| {
            let new = only("A", |stack| stack.with(property, "Active"))(old.clone());
            let (_, planned) = new.plan(Some(old.deploy(&mut deployed)), &mut planned_stacks);
            planned.plan.applies.first().map(|step| step.operation.name())
        })
    };
    assert_eq!(steps("TracingConfig"), [Some("update"), None, None, None]);
    assert_eq!(steps("DisplayName"), [Some("update"), None, Some("update"), Some("replace")]);
}

#[test]
fn e47_other_accounts_are_told_of_an_output_that_follows_an_unknown_value() {
    let producer = stack("A", None);
    let middle = stack("Middle", Some("A-TopicArn"));
    let mut deployed = PlannedStacks::default();
    let mut planned_stacks = PlannedStacks::default();
    let records = [&producer, &middle].map(|stack| Some(stack.deploy(&mut deployed)));
    let [of_producer, of_middle] = records;
    producer.clone().with("TopicName", "other").plan(of_producer, &mut planned_stacks);
    let (stack, planned) = middle.plan(of_middle, &mut planned_stacks);
    let mut pending = PendingOutputs::default();
    pending
        .add("123456789012", &[view::view(&planned.plan, &stack.view_context(&planned, &BTreeMap::new()))]);
    let is_pending = |output| pending.has(&"123456789012".parse().unwrap(), stack.key(), output);
    assert_eq!((is_pending("Display"), is_pending("Arn")), (true, false));
}

#[test]
fn what_only_the_record_or_the_revision_would_show_is_a_change() {
    let app = [stack("A", None), stack("B", Some("A-DisplayName"))];
    assert_eq!(unchanged(&app, only("A", |stack| Stack { is_protected: true, ..stack })), ["B"]);
    let described = |mut stack: Stack| {
        stack.template["Description"] = json!("new");
        stack
    };
    assert_eq!(unchanged(&app, only("A", described)), ["B"]);
}

#[test]
fn a_parameter_of_ssm_may_get_another_value_from_any_stack_with_changes() {
    let app = [stack("A", None), stack("Reads", None), stack("Lacks", None)];
    app[1].lookups.extend([(Lookup::Parameter("/name".into()), LookupResult::Text("value".into()))]);
    assert_eq!(unchanged(&app, |same| same), ["A", "Reads", "Lacks"]);
    assert_eq!(unchanged(&app, only("A", |stack| stack.with("DisplayName", "second"))), ["Lacks"]);
    let lookups = Lookups::allowing_missing_parameters();
    lookups.try_mark_missing(&Lookup::Parameter("/name".into()));
    assert_eq!(
        unchanged(&app, only("Lacks", |stack| Stack { lookups: lookups.clone(), ..stack })),
        ["A", "Reads"]
    );
}

#[test]
fn a_stack_needs_what_the_unchanged_stacks_before_it_need() {
    let key = |name: &str| RecordKey::parse(name, "us-east-1").unwrap();
    let level = |name: &str, needs: &[&str]| {
        vec![StackOfLevel::new(&key(name), &needs.iter().map(|need| key(need)).collect::<Vec<_>>())]
    };
    let levels = [
        level("A", &[]),
        level("X", &[]),
        level("B", &["A"]),
        level("C", &["B"]),
        level("D", &["C", "X"]),
        level("E", &["D"]),
    ];
    let stacks =
        ["B", "C"].map(|name| (StackSummary::new(&key(name), Outcome::Unchanged), StackReport::default()));
    let bypass = UnchangedStacks { execution: String::new(), stacks: stacks.into() }
        .needs_past_unchanged_stacks(&levels);
    assert_eq!(bypass, [(key("D"), ["A", "X"].map(|name| id_in_run(&key(name))).into())].into());
}
