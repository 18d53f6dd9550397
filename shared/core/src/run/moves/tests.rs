use serde_json::{Value, json};

use super::*;
use crate::name::Account;
use crate::references::imported::Imported;
use crate::run::StackReason;
use crate::run::documents::config::StackConfig;
use crate::run::guards::saved_plan::{Basis, SavedPlan, check_bases, requested_id};
use crate::run::stack::{BoundStack, DeployedTemplates, FoundRecords, StackInputs};
use crate::stack_plan::changes::snapshots::Capture;
use crate::state::ProvisionedBy;
use crate::state::stack_id::placeholder_stack_id;
use crate::template::Lookups;

fn account() -> Account {
    "123456789012".parse().unwrap()
}

fn queue(delay: u32) -> Value {
    json!({"Type": "AWS::SQS::Queue", "Properties": {"DelaySeconds": delay}})
}

/// Returns a stack that has `deployed` on record, each with its logical id in lower case as its physical id.
fn stack(name: &str, deployed: &Value, wanted: &Value) -> UnplannedStack {
    stack_of(name, deployed, &json!({"Resources": wanted}))
}

fn stack_of(name: &str, deployed: &Value, template: &Value) -> UnplannedStack {
    let config = json!({"stack": name, "region": "us-east-1", "parameters": {"run": {}, "manifest": {}}, "tags": {},
        "terminationProtection": false, "notificationArns": [], "templates": {"digests": {}, "assetCount": 0}});
    let template = template.to_string().into_bytes();
    let inputs =
        StackInputs::new(StackConfig::deserialize(config).unwrap(), [(StackPath::ROOT, template)].into())
            .unwrap();
    let mut record = Record::new(&inputs.key);
    for (id, resource) in deployed.as_object().unwrap() {
        let mut state = ResourceState::new(resource["Type"].as_str().unwrap(), &id.to_lowercase());
        state.set_properties(resource["Properties"].clone());
        state.set_provisioned_by(ProvisionedBy::CloudControl);
        record.put_resource(&id.as_str().into(), state);
    }
    let parameters = inputs.bind(&record).unwrap();
    let id = placeholder_stack_id(&account(), &inputs.key);
    let bound = BoundStack::new(inputs, parameters, Lookups::default(), &account(), &id).unwrap();
    let found = FoundRecords { root: Some(record), ..FoundRecords::default() };
    UnplannedStack::new(bound, found, DeployedTemplates::default(), &account(), "run")
}

fn in_stage(mut stack: UnplannedStack, stage: &str) -> UnplannedStack {
    stage.clone_into(&mut stack.stack.inputs.config.stage);
    stack
}

/// Returns a stack that the app no longer has.
fn former(name: &str, deployed: &Value) -> UnplannedStack {
    let mut stack = stack(name, deployed, &json!({}));
    stack.stack.inputs.config.reason = StackReason::MoveSource;
    stack
}

/// Decides the moves as `resolve` does.
fn decide(stacks: &mut [UnplannedStack], wanted: Value) -> Result<Mover> {
    let mut mover = Mover::new(stacks)?;
    mover.take_input(&serde_json::from_value(wanted).unwrap(), &account())?;
    mover.move_listed()?;
    let found: Vec<Record> = stacks.iter().map(|stack| stack.record.clone()).collect();
    while mover.has_candidates() {
        let newcomers: Vec<_> =
            stacks.iter().flat_map(|stack| mover.evaluate(stack, &Imported::default()).unwrap().0).collect();
        if mover.move_equal(&newcomers) {
            continue;
        }
        stacks.iter_mut().zip(mover.records()).for_each(|(stack, record)| stack.record = record.clone());
        if !mover.move_after_plans(&newcomers, &stacks.iter().map(plan).collect::<Vec<_>>()) {
            break;
        }
    }
    stacks.iter_mut().zip(found).for_each(|(stack, record)| stack.record = record);
    Ok(mover)
}

fn auto(stacks: &mut [UnplannedStack]) -> Mover {
    decide(stacks, json!("auto")).unwrap()
}

/// Returns the moves that an input makes and what it says about its other entries, or else why it is refused.
fn outcome(stacks: &mut [UnplannedStack], wanted: Value) -> String {
    let decided = decide(stacks, wanted).and_then(|mover| {
        let notes = mover.check_unmade_entries(&account())?.notes.into_values().flatten();
        Error::all(mover.refusals(&[]))?;
        Ok(told(&mover).into_iter().chain(notes).collect::<Vec<_>>().join("; "))
    });
    decided.unwrap_or_else(|error| format!("refused: {error}"))
}

fn told(mover: &Mover) -> Vec<String> {
    mover.moves.iter().map(|moved| format!("{} {}", moved.from, moved.to)).collect()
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
    let mover = auto(&mut stacks);
    assert_eq!(told(&mover), ["Api.Old Api.New", "Api.Leaves Data.Comes", "Api.News Api.Told"]);
    stacks.iter_mut().zip(mover.records()).for_each(|(stack, record)| stack.record = record.clone());
    let harmful = |step: &&crate::stack_plan::Step| {
        matches!(step.operation, Operation::Create | Operation::Delete | Operation::Replace)
    };
    let steps: Vec<ResourceAddress> = stacks
        .iter()
        .flat_map(|stack| plan(stack).steps().filter(harmful).map(|step| step.id.clone()).collect::<Vec<_>>())
        .collect();
    assert_eq!(steps, ["Differs", "Other"]);
}

#[test]
fn p33_the_old_id_of_an_unfinished_move_is_not_used_for_another_resource() {
    let none = json!({});
    let jobs = json!({"Jobs": queue(1)});
    let mover = auto(&mut [stack("Api", &jobs, &none), stack("Data", &none, &jobs)]);
    let next = |of_data: &Value| {
        let mut stacks = [stack("Api", &none, &jobs), stack("Data", &none, of_data)];
        stacks.iter_mut().zip(mover.records()).for_each(|(stack, record)| stack.record = record.clone());
        outcome(&mut stacks, json!("auto"))
    };
    assert_eq!(next(&none), "Data.Jobs Api.Jobs");
    assert!(next(&jobs).contains(
        "`Api.Jobs` cannot be created yet: an earlier deploy began to move the resource with that logical id \
             to `Data.Jobs`"
    ));
}

#[test]
fn p33_ambiguity_is_never_guessed() {
    let mut stacks =
        [stack("Api", &json!({"A": queue(1), "B": queue(1)}), &json!({"C": queue(1), "D": queue(1)}))];
    let mover = auto(&mut stacks);
    assert_eq!((told(&mover).len(), mover.ambiguities.len()), (0, 1));
    let refusal = mover.refusals(&["Api.A".to_owned()]).remove(0);
    assert_eq!(
        refusal.message(),
        "cannot determine which of `Api.A`, `Api.B` becomes which of `Api.C`, `Api.D`: these resources look renamed or \
         moved, but have identical properties"
    );
    assert!(mover.refusals(&["Api.A".to_owned(), "Api.B".to_owned()]).is_empty());
}

#[test]
fn a_mapping_file_that_stays_is_silent_while_no_resource_leaves() {
    let resources = json!({"Stays": queue(2)});
    let mut stacks = [stack("Api", &resources, &resources)];
    for entries in [
        json!({"Api.Earlier": "Api.Stays"}),
        json!({"Api.Stays": "Api.Away", "Api.Away": "Api.Stays"}),
        json!({"Api.Earlier": "Api.Removed"}),
        json!({"Web.A": "Web.B"}),
    ] {
        assert_eq!(outcome(&mut stacks, json!({"resources": entries})), "", "{entries}");
    }
}

#[test]
fn p33_a_listed_move_is_made_or_shown_or_refused() {
    let topic = json!({"Type": "AWS::SNS::Topic"});
    let deployed = json!({"Old1A2B3C4D": queue(1), "Stays": queue(2), "Also": queue(3)});
    let wanted = json!({"New": queue(5), "Stays": queue(2), "Also": queue(3), "Topic": topic});
    let mut stacks = [stack("Api", &deployed, &wanted)];
    for (resources, expected) in [
        (json!({"Api.Old1A2B3C4D": "Api.New"}), "Api.Old1A2B3C4D Api.New"),
        (json!({"Api.Old1A2B3C4D": "Api.Between", "Api.Between": "Api.New"}), "Api.Old1A2B3C4D Api.New"),
        (
            json!({"Api.Also": "Api.Stays"}),
            "these moves in the mapping file are done already, and are skipped: `Api.Also` to `Api.Stays`",
        ),
        (
            json!({"Api.Earlier": "Api.Topic"}),
            "these moves in the mapping file are skipped, because the old resource is not deployed. If \
             you expected them to happen, check their old stack names and logical ids",
        ),
        (
            json!({"Api.Old": "Api.Removed"}),
            "these moves in the mapping file are skipped, because the old resource is not deployed. If \
             you expected them to happen, check their old stack names and logical ids",
        ),
        (
            json!({"Web.A": "Web.B"}),
            "these moves in the mapping file are skipped, because their stacks are not part of this \
             deploy. To make these moves now, add their stacks to the deploy",
        ),
    ] {
        let found = outcome(&mut stacks, json!({"resources": resources}));
        assert!(found.starts_with(expected), "{resources}: {found}");
    }
    for (resources, why) in [
        (json!({"Api.Olt": "Api.New"}), "did you mean `Api.Old1A2B3C4D`?"),
        (json!({"Api.Old": "Api.Newer"}), "did you mean `Api.Old1A2B3C4D`?"),
        (json!({"Apo.Old1A2B3C4D": "Api.New"}), "did you mean `Api.Old1A2B3C4D`?"),
        (json!({"Api.Old1A2B3C4D": "Api.Neww"}), "did you mean `New`?"),
        (json!({"Api.Old1A2B3C4D": "Api.Topic"}), "from AWS::SQS::Queue to AWS::SNS::Topic"),
        (
            json!({"Api.Old1A2B3C4D": "Api.Stays"}),
            "another resource is already deployed with the new logical id",
        ),
        (json!({"Api.Stays": "Api.New"}), "still has the old logical id"),
        (json!({"Api.Stays": "Api.Also", "Api.Also": "Api.Stays"}), "to swap two"),
        (json!({"Api.New": "Api.Old1A2B3C4D"}), "write the old id first"),
        (json!({"Api.Stays": "Api.Nowhere"}), "write the old id first"),
        (json!({"Api.Old1A2B3C4D": "Data.New"}), "`Data` in us-east-1 is not part of this deploy"),
        (json!({"Api.Stays": "Data.New"}), "`Data` in us-east-1 is not part of this deploy"),
        (json!({"Api": "Data"}), "still has the old stack"),
        (json!({"Old1A2B3C4D": "New"}), "`Stack.LogicalId`"),
        (json!({"Api.Old1A2B3C4D": "New"}), "`Stack.LogicalId`"),
    ] {
        let found = outcome(&mut stacks, json!({"resources": resources}));
        assert!(found.starts_with("refused") && found.contains(why), "{resources}: {found}");
    }
}

#[test]
fn p33_a_mapping_for_another_environment_is_reported_and_deletes_nothing() {
    let mut stacks = [stack("Api", &json!({"Old": queue(1)}), &json!({"New": queue(1)}))];
    let mut with = |environments: &[(&str, &str, &str)]| {
        let of = |(account, region, from): &(&str, &str, &str)| json!({"account": account, "region": region, "resources": {*from: "Api.New"}});
        outcome(&mut stacks, json!({"environments": environments.iter().map(of).collect::<Vec<_>>()}))
    };
    let own = ("123456789012", "US-EAST-1", "Api.Old");
    let other = ("210987654321", "us-east-1", "Api.Old");
    assert_eq!(with(&[other, own]), "Api.Old Api.New");
    assert!(with(&[other]).contains(
        "lists this move for 210987654321/us-east-1, but this deploy goes to 123456789012/us-east-1"
    ));
    assert!(with(&[("123456789012", "eu-west-1", "Api.Old")]).starts_with("refused"));
    assert_eq!(
        with(&[("210987654321", "us-east-1", "Api.Other")]),
        "the mapping file has no move for account 123456789012 in us-east-1, so nothing in it applies \
         to this deploy. If you expected moves, correct `account` and `region` in the file"
    );
}

#[test]
fn p33_an_entry_that_counts_as_done_lets_nothing_be_replaced() {
    let named = |name: &str| json!({"Type": "AWS::SQS::Queue", "Properties": {"QueueName": name}});
    let deployed = json!({"A": named("a"), "B": named("b")});
    for (wanted, refusals) in [(deployed.clone(), 0), (json!({"A": named("b"), "B": named("a")}), 1)] {
        let mut stacks = [stack("Api", &deployed, &wanted)];
        let mover = decide(&mut stacks, json!({"resources": {"Api.A": "Api.B"}})).unwrap();
        assert_eq!(mover.check_unmade_entries(&account()).unwrap().check(&plan(&stacks[0])).len(), refusals);
    }
}

#[test]
fn p33_resources_stay_in_their_stage_and_the_nearest_match_wins() {
    let none = json!({});
    let old = json!({"Old": queue(1)});
    let new = json!({"New": queue(1)});
    let apart = || [in_stage(stack("Dev", &none, &old), "dev"), in_stage(stack("Prod", &old, &none), "prod")];
    assert_eq!(outcome(&mut apart(), json!("auto")), "");
    assert_eq!(outcome(&mut apart(), json!({"resources": {"Prod.Old": "Dev.Old"}})), "Prod.Old Dev.Old");
    let mut renamed = [stack("Api", &old, &new), stack("Web", &old, &new)];
    assert_eq!(outcome(&mut renamed, json!("auto")), "Api.Old Api.New; Web.Old Web.New");
    let mut moved = [("Dev", "dev"), ("Prod", "prod")].map(|(name, stage)| {
        [stack(&format!("{name}Api"), &old, &none), stack(&format!("{name}Data"), &none, &new)]
            .map(|stack| in_stage(stack, stage))
    });
    assert_eq!(
        outcome(moved.as_flattened_mut(), json!("auto")),
        "DevApi.Old DevData.New; ProdApi.Old ProdData.New"
    );

    let mut follower = stack("Other", &old, &none);
    follower.stack.inputs.config.repeated_revision = Some(crate::digest::Digest::compute(b""));
    assert_eq!(outcome(&mut [follower, stack("Api", &none, &new)], json!("auto")), "");
}

#[test]
fn p33_what_is_marked_do_not_refactor_moves_only_if_it_is_listed() {
    let mut marked = queue(1);
    marked["Metadata"] = json!({"aws:cdk:do-not-refactor": true});
    let mut stacks = [stack("Api", &json!({"Old": queue(1)}), &json!({"New": marked}))];
    assert_eq!(outcome(&mut stacks, json!("auto")), "");
    assert_eq!(outcome(&mut stacks, json!({"resources": {"Api.Old": "Api.New"}})), "Api.Old Api.New");
    let mut stacks = [stack("Api", &json!({"Old": queue(1)}), &json!({"New": queue(1)}))];
    stacks[0].stack.inputs.config.do_not_refactor = vec!["New".into()];
    assert_eq!(outcome(&mut stacks, json!("auto")), "");
}

#[test]
fn p33_a_snapshot_moves_only_while_it_shows_its_source() {
    let function = |code: &str, team: &str| {
        let properties =
            json!({"Code": {"ZipFile": code}, "Role": "role", "Tags": [{"Key": "team", "Value": team}]});
        json!({"Type": "AWS::Lambda::Function", "Properties": properties})
    };
    let version = |name: Value| json!({"Type": "AWS::Lambda::Version", "Properties": {"FunctionName": name}});
    let deployment = json!({"Type": "AWS::ApiGateway::Deployment", "Properties": {"RestApiId": "api"}});
    // The version has captured `captured`, if its state says that. The function has `deployed` by now.
    let edit = |captured: Option<&str>, deployed: &str, id: &str, wanted: Value, moves: Value| {
        let states = json!({"Fn": function(deployed, "a"), "V1": version(json!("fn")), "D1": deployment});
        let mut stack =
            stack("Api", &states, &json!({id: wanted, "V2": version(json!({"Ref": id})), "D2": deployment}));
        if let Some(code) = captured {
            let mut state = stack.record.resource("V1").unwrap();
            let earlier = self::stack("Api", &json!({"Fn": function(code, "a")}), &json!({})).record;
            Capture::for_snapshot(&state, &[]).unwrap().record_digests(&mut state, &earlier, &|_| true);
            stack.record.put_resource(&"V1".into(), state);
        }
        outcome(&mut [stack], moves)
    };
    for captured in [Some("1"), None] {
        assert_eq!(edit(captured, "1", "Fn", function("2", "a"), json!("auto")), "");
        // A run has changed the function, and has ended before it made the version.
        assert_eq!(edit(captured, "2", "Fn", function("2", "a"), json!("auto")), "");
        for moves in [json!("auto"), json!({"resources": {"Api.Fn": "Api.Work"}})] {
            assert_eq!(
                edit(captured, "1", "Work", function("1", "b"), moves),
                "Api.Fn Api.Work; Api.V1 Api.V2"
            );
        }
    }
    assert_eq!(edit(Some("1"), "2", "Work", function("2", "a"), json!("auto")), "Api.Fn Api.Work");
    let listed = json!({"resources": {"Api.Fn": "Api.Work", "Api.V1": "Api.V2", "Api.D1": "Api.D2"}});
    assert!(
        edit(Some("1"), "1", "Work", function("2", "a"), listed)
            .starts_with("Api.Fn Api.Work; these moves in the mapping file are skipped")
    );
}

#[test]
fn p33_a_former_stack_loses_only_what_the_mapping_gives_up() {
    let topic = |name: &str| json!({"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": name}});
    let deployed = json!({"Jobs": queue(1), "News": topic("old")});
    let rename = |wanted: Value, resources: Value| {
        outcome(
            &mut [stack("New", &json!({}), &wanted), former("Old", &deployed)],
            json!({"auto": true, "resources": resources}),
        )
    };
    let both = "Old.Jobs New.Jobs; Old.News New.News";
    let whole = || json!({"Old": "New"});
    assert_eq!(rename(deployed.clone(), json!({"Old.Jobs": "New.Jobs", "Old.News": "New.News"})), both);
    assert_eq!(rename(json!({"Jobs": queue(2), "News": topic("new")}), whole()), both);
    assert_eq!(rename(json!({"Work": queue(1)}), whole()), "Old.Jobs New.Work");
    assert_eq!(rename(deployed.clone(), json!({"Old.Jobs": "New.Jobs"})), both);
    for (wanted, resources, why) in [
        (
            json!({"Jobs": queue(1)}),
            json!({"Old.Jobs": "New.Jobs"}),
            "no move is listed for its resources `News`",
        ),
        (json!({"News": topic("old")}), whole(), "--allow-data-loss Old.Jobs"),
        (json!({"Other": topic("other")}), whole(), "which has none of its resources"),
    ] {
        let found = rename(wanted, resources);
        assert!(found.starts_with("refused") && found.contains(why), "{found}");
    }
}

#[test]
fn p33_a_new_stack_whose_deploy_has_failed_goes_unless_it_has_data() {
    let topic = json!({"Type": "AWS::SNS::Topic", "Properties": {}});
    let mut stacks = [former("New", &json!({"Jobs": queue(1), "News": topic}))];
    stacks[0].record.set_deploy(&crate::state::Deploy::default());
    let mover = Mover::new(&stacks).unwrap();
    let [refusal] = &mover.refusals(&[])[..] else { panic!("there is not exactly one refusal") };
    assert!(refusal.hint_text().unwrap().ends_with("`--allow-data-loss New.Jobs`"), "{refusal}");
    assert!(mover.refusals(&["New.Jobs".to_owned()]).is_empty());
}

#[test]
fn u8_a_plan_holds_only_for_what_it_was_made_from() {
    let basis = |delay: u32| {
        let stack = stack("Api", &json!({"Jobs": queue(delay)}), &json!({"Jobs": queue(9)}));
        let settings = stack.stack.inputs.config.settings_for_saved_plan();
        (stack.key().clone(), Basis::new(stack.digest_of_records(), settings, &plan(&stack), &[]))
    };
    let input = json!({"assembly": "s3://bucket/a.zip", "options": {"dryRun": true, "exclusively": true}});
    let mut saved =
        SavedPlan::new(&input, crate::assembly::upload_version::UploadVersion::Zip("etag".to_owned()))
            .unwrap();
    saved.stacks.insert("Api/us-east-1".to_owned(), basis(1).1);
    assert_eq!(check_bases(&saved.stacks, &[basis(1)]), Ok(()));
    assert!(
        check_bases(&saved.stacks, &[basis(2)])
            .unwrap_err()
            .message()
            .contains("the state of the stack has changed")
    );

    let (id, body) = saved.id_and_body();
    let given = json!({"planId": id, "options": {"rollback": false}});
    assert_eq!(requested_id(&given), Ok(Some(id.clone())));
    let options = json!({"rollback": false, "requireApproval": "never", "exclusively": true});
    assert_eq!(SavedPlan::read(&id, Some(&body)).unwrap().complete_input(&given)["options"], options);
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
    let found =
        crate::stack_plan::checks::diagnostics::check_properties(&plan(&stack("Api", &json!({}), &wanted)));
    let errors: String = found.errors.iter().map(ToString::to_string).collect();
    assert!(
        found.errors.len() == 2
            && errors.contains("did you mean `VisibilityTimeout`?")
            && errors.contains("needs the property `Value`"),
        "{errors}"
    );
    assert!(found.warnings.len() == 1 && found.warnings[0].contains("Teleportation"), "{:?}", found.warnings);
}

#[test]
fn p33_a_target_group_moves_only_if_it_keeps_its_load_balancer() {
    let resource = |name: &str, properties: Value| json!({"Type": format!("AWS::ElasticLoadBalancingV2::{name}"), "Properties": properties});
    let listener = |balancer: Value, group: Value| {
        let actions = json!([{"Type": "forward", "TargetGroupArn": group}]);
        resource("Listener", json!({"LoadBalancerArn": balancer, "DefaultActions": actions}))
    };
    let balancer = |scheme: &str| resource("LoadBalancer", json!({"Scheme": scheme}));
    let group = resource("TargetGroup", json!({"Port": 80}));
    let deployed = json!({
        "FrontBalancer": balancer("internal"), "EarlierGroup": group,
        "Listener": listener(json!("frontbalancer"), json!("earliergroup")),
    });
    for (id, scheme, is_moved) in [
        ("FrontBalancer", "internal", true),
        ("Renamed", "internal", true),
        ("FrontBalancer", "internet-facing", false),
        ("Renamed", "internet-facing", false),
    ] {
        let wanted = json!({
            id: balancer(scheme), "Group": group, "Listener": listener(json!({"Ref": id}), json!({"Ref": "Group"})),
        });
        let moves = told(&auto(&mut [stack("Web", &deployed, &wanted)]));
        assert_eq!(moves.contains(&"Web.EarlierGroup Web.Group".to_owned()), is_moved, "{id} {scheme}");
    }
}

#[test]
fn a_new_tag_does_not_let_equal_resources_swap_their_logical_ids() {
    let mut tagged = queue(1);
    tagged["Properties"]["Tags"] = json!([{"Key": "team", "Value": "post"}]);
    let mut stacks = vec![
        stack("A", &json!({"Parcels": queue(1), "Other": queue(2)}), &json!({"Other": queue(2)})),
        stack("B", &json!({"Users": queue(1)}), &json!({"Parcels": tagged})),
        stack("C", &json!({}), &json!({"Users": tagged})),
    ];
    assert_eq!(told(&auto(&mut stacks)), ["A.Parcels B.Parcels", "B.Users C.Users"]);
}

#[test]
fn a_record_moves_although_its_name_is_spelled_differently() {
    let record = |name: &str| json!({"Type": "AWS::Route53::RecordSet", "Properties": {"Name": name, "Type": "A", "HostedZoneId": "Z1"}});
    let mut stacks =
        [stack("Api", &json!({"Old": record("a.example.com")}), &json!({"New": record("a.example.com.")}))];
    assert_eq!(told(&auto(&mut stacks)), ["Api.Old Api.New"]);
}

#[test]
fn an_output_that_comes_with_an_update_does_not_stop_the_search() {
    let table = |properties: Value| json!({"Type": "AWS::DynamoDB::Table", "Properties": properties});
    let template = json!({
        "Resources": {"New": queue(1), "Table": table(json!({"StreamSpecification": {"StreamViewType": "KEYS_ONLY"}}))},
        "Outputs": {"Stream": {"Value": {"Fn::GetAtt": ["Table", "StreamArn"]}}},
    });
    let mut stacks = [stack_of("Api", &json!({"Old": queue(1), "Table": table(json!({}))}), &template)];
    assert_eq!(told(&auto(&mut stacks)), ["Api.Old Api.New"]);
}
