use serde_json::{Value, json};

use super::*;
use crate::name::Account;
use crate::plan::losses::loses_data;
use crate::references::imported::Imported;
use crate::run::config::StackConfig;
use crate::run::resolve::{DeployedTemplates, FoundRecords};
use crate::run::review::{Names, Review};
use crate::run::saved_plan::{Basis, SavedPlan, check_bases, digest_of_records, requested_id};
use crate::run::stack::{BoundStack, StackInputs, placeholder_stack_id};
use crate::template::Lookups;

fn account() -> Account {
    "123456789012".parse().unwrap()
}

fn queue(delay: u32) -> Value {
    json!({"Type": "AWS::SQS::Queue", "Properties": {"DelaySeconds": delay}})
}

/// Returns a stack that has `deployed` on record, each with its logical id in lower case as its physical id.
fn stack(name: &str, deployed: &Value, wanted: &Value) -> UnplannedStack {
    let config = json!({"stack": name, "region": "us-east-1", "parameters": {"run": {}, "manifest": {}}, "tags": {},
        "terminationProtection": false, "notificationArns": [], "templates": {"digests": {}, "assetCount": 0}});
    let template = json!({"Resources": wanted}).to_string().into_bytes();
    let inputs =
        StackInputs::new(StackConfig::deserialize(config).unwrap(), [(String::new(), template)].into())
            .unwrap();
    let mut record = Record::new(&inputs.key);
    for (id, resource) in deployed.as_object().unwrap() {
        let mut row = Row::new(resource["Type"].as_str().unwrap(), &id.to_lowercase());
        row.set_properties(resource["Properties"].clone());
        row.set_text("provisionedBy", "cc-api");
        record.put_row(id, row);
    }
    let (parameters, id) = (inputs.bind(&record).unwrap(), placeholder_stack_id(&account(), &inputs.key));
    let bound = BoundStack::new(inputs, parameters, Lookups::default(), (&account(), &id)).unwrap();
    let found = FoundRecords { root: Some(record), ..FoundRecords::default() };
    UnplannedStack::new(bound, found, DeployedTemplates::default(), (&account(), "run"))
}

fn auto(stacks: &[UnplannedStack]) -> Mover {
    let mut mover = Mover::new(stacks).unwrap();
    while mover.has_candidates() {
        let newcomers: Vec<_> =
            stacks.iter().flat_map(|it| mover.evaluate(it, &Imported::default()).unwrap().0).collect();
        if !mover.move_equal(&newcomers) {
            break;
        }
    }
    mover
}

fn told(mover: &Mover) -> Vec<String> {
    mover.moves.iter().map(|it| format!("{} {}", it.from, it.to)).collect()
}

fn plan(stack: &UnplannedStack) -> Plan {
    stack.plan(&Imported::default()).unwrap().plan
}

#[test]
fn p33_equal_resources_move_with_those_that_refer_to_them() {
    let topic = |name: Value| json!({"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": name}});
    let deployed =
        json!({"Old": queue(1), "News": topic(json!("old")), "Leaves": queue(2), "Other": queue(3)});
    let wanted = json!({"New": queue(1), "Told": topic(json!({"Ref": "New"})), "Differs": queue(4)});
    let mut stacks =
        [stack("Api", &deployed, &wanted), stack("Data", &json!({}), &json!({"Comes": queue(2)}))];
    let mover = auto(&stacks);
    assert_eq!(told(&mover), ["Api.Old Api.New", "Api.Leaves Data.Comes", "Api.News Api.Told"]);
    stacks.iter_mut().zip(mover.records()).for_each(|(stack, record)| stack.record = record.clone());
    let harmful = |it: &&crate::plan::Step| {
        matches!(it.operation, Operation::Create | Operation::Delete | Operation::Replace)
    };
    let steps: Vec<String> = stacks
        .iter()
        .flat_map(|it| plan(it).steps().filter(harmful).map(|it| it.id.clone()).collect::<Vec<_>>())
        .collect();
    assert_eq!(steps, ["Differs", "Other"]);
}

#[test]
fn p33_ambiguity_is_never_guessed() {
    let stacks =
        [stack("Api", &json!({"A": queue(1), "B": queue(1)}), &json!({"C": queue(1), "D": queue(1)}))];
    let mover = auto(&stacks);
    assert_eq!((told(&mover).len(), mover.ambiguities.len()), (0, 1));
    let refusal = mover.refusals(&["Api.A".to_owned()]).remove(0);
    assert_eq!(
        refusal.message(),
        "nothing tells which of `Api.A`, `Api.B` becomes which of `Api.C`, `Api.D`"
    );
    assert!(mover.refusals(&["Api.A".to_owned(), "Api.B".to_owned()]).is_empty());
}

#[test]
fn p33_a_listed_move_is_made_or_refused() {
    let topic = json!({"Type": "AWS::SNS::Topic"});
    let stacks = [stack(
        "Api",
        &json!({"Old": queue(1), "Stays": queue(2)}),
        &json!({"New": queue(5), "Stays": queue(2), "Topic": topic}),
    )];
    let request = |from: &str, to: &str| {
        let file = json!({"environments": [{"account": "123456789012", "region": "us-east-1", "resources": {from: to}}]});
        let mut mover = Mover::new(&stacks).unwrap();
        mover
            .request(&serde_json::from_value(file).unwrap(), &account())
            .map_or_else(|error| error.to_string(), |()| told(&mover).concat())
    };
    assert_eq!(request("Api.Old", "Api.New"), "Api.Old Api.New");
    assert_eq!(request("Api.Earlier", "Api.Stays"), "", "a move that is made already does nothing");
    for (from, to, why) in [
        ("Api.Olt", "Api.New", "did you mean `Old`?"),
        ("Api.Old", "Api.Neww", "did you mean `New`?"),
        ("Api.Old", "Api.Topic", "not a AWS::SNS::Topic"),
        ("Api.Old", "Api.Stays", "another resource is deployed there"),
        ("Api.Stays", "Api.New", "still has the old id"),
        ("Api.Old", "Data.New", "no stack `Data`"),
        ("Old", "New", "`Stack.LogicalId`"),
    ] {
        assert!(request(from, to).contains(why), "{}", request(from, to));
    }
}

#[test]
fn p34_only_named_resources_may_lose_their_data() {
    let topic = json!({"Type": "AWS::SNS::Topic", "Properties": {}});
    let stack = stack(
        "Api",
        &json!({"Jobs": queue(1), "News": topic, "Stays": queue(2)}),
        &json!({"Stays": queue(2)}),
    );
    let (planned, paths) = (plan(&stack), [("Jobs".to_owned(), "Dev/Api/Jobs".to_owned())].into());
    assert_eq!(planned.steps().filter(|it| loses_data(it)).count(), 1);
    let review = |allowed: &str| Review {
        refuses_data_loss: true,
        allow_data_loss: vec![allowed.to_owned()],
        ..Review::default()
    };
    let refused = |allowed: &str| {
        review(allowed)
            .refused_losses(&[(Names { key: stack.key(), paths: &paths }, &planned, &stack.record)])
            .len()
    };
    assert_eq!(["Jobs", "Api.Jobs", "Dev/Api/Jobs", "Stays", "Web.Jobs"].map(refused), [0, 0, 0, 1, 1]);

    // A stack is planned again when its turn comes.
    let bound = review("Jobs").bound(&planned).unwrap();
    let mut later = stack;
    later.recreate = vec!["Stays".to_owned()];
    assert_eq!(bound.check(&planned), Ok(()));
    assert_eq!(bound.check(&plan(&later)).unwrap_err().code(), Code::PlanOutdated);
}

#[test]
fn u8_a_plan_holds_only_for_what_it_was_made_from() {
    let basis = |delay: u32| {
        let stack = stack("Api", &json!({"Jobs": queue(delay)}), &json!({"Jobs": queue(9)}));
        (stack.key().clone(), Basis::new(digest_of_records(&stack), &stack, &plan(&stack), &[]))
    };
    let input = json!({"assembly": "s3://bucket/a.zip", "options": {"dryRun": true, "exclusively": true}});
    let mut saved =
        SavedPlan::new(&input, crate::run::assets::UploadVersion::Zip("etag".to_owned())).unwrap();
    saved.stacks.insert("Api/us-east-1".to_owned(), basis(1).1);
    assert_eq!(check_bases(&saved.stacks, &[basis(1)]), Ok(()));
    assert!(
        check_bases(&saved.stacks, &[basis(2)])
            .unwrap_err()
            .message()
            .contains("its state record has changed")
    );

    let (id, body) = saved.write();
    let given = json!({"planId": id, "options": {"rollback": false}});
    assert_eq!(requested_id(&given), Ok(Some(id.clone())));
    let options = json!({"rollback": false, "requireApproval": "never", "exclusively": true});
    assert_eq!(SavedPlan::read(&id, Some(&body)).unwrap().input_of(&given)["options"], options);
    let changed = String::from_utf8(body).unwrap().replace("a.zip", "b.zip");
    assert_eq!(SavedPlan::read(&id, Some(changed.as_bytes())).unwrap_err().code(), Code::PlanNotFound);
    assert_eq!(
        requested_id(&json!({"planId": id, "stacks": ["Web"]})).unwrap_err().code(),
        Code::InvalidInput
    );
}

#[test]
fn a_plan_finds_misspelt_and_missing_properties() {
    let wanted = json!({
        "Typo": {"Type": "AWS::SQS::Queue", "Properties": {"VisibiltyTimeout": 1}},
        "Newer": {"Type": "AWS::SQS::Queue", "Properties": {"Teleportation": true}},
        "Bare": {"Type": "AWS::SSM::Parameter", "Properties": {"Type": "String"}},
    });
    let found = crate::plan::diagnostics::check_properties(&plan(&stack("Api", &json!({}), &wanted)));
    let errors: String = found.errors.iter().map(ToString::to_string).collect();
    assert!(
        found.errors.len() == 2
            && errors.contains("did you mean `VisibilityTimeout`?")
            && errors.contains("needs the property `Value`"),
        "{errors}"
    );
    assert!(found.warnings.len() == 1 && found.warnings[0].contains("Teleportation"), "{:?}", found.warnings);
}
